package jail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/core/drift"
)

// history is the observed history of a jail's command.
type history struct {
	driver.Running
	listErr   error         // why the jail could not be listed
	lastExit  *jailapi.Exit // nil: none since the Manager was made
	exitedRun time.Time     // the start of the command that had lastExit
	observed  time.Time
	restarts  int
}

// observe records the state of a jail at now.
func (l *history) observe(j driver.Running, now time.Time, output func() string) {
	switch {
	case !exited(j):
	case !l.exitedRun.Equal(j.Started):
		l.lastExit, l.exitedRun = &jailapi.Exit{Code: j.Exit}, j.Started
		if j.Exit == nil || *j.Exit != 0 {
			l.lastExit.Output = output()
			if j.OOMKills > 0 {
				l.lastExit.Reason = jailapi.OOMKilled
			}
		}
		if l.Started.Equal(j.Started) && l.Alive {
			l.lastExit.At = &now // otherwise the time of the exit is unknown
		}
	case l.lastExit.Code == nil && j.Exit != nil: // it became known
		exit := *l.lastExit
		exit.Code, l.lastExit = j.Exit, &exit
	}
	l.Running, l.observed = j, now
}

// restarted records a restart by the agent. Unless a liveness probe caused it, the previous
// command's exit is no longer of interest.
func (l *history) restarted(unhealthy string) {
	exit := *cmp.Or(l.lastExit, &jailapi.Exit{})
	if l.lastExit = nil; unhealthy != "" {
		l.restarts++
		exit.Reason, l.lastExit = unhealthy, &exit
	}
}

// exited reports whether a jail had a command that has exited.
func exited(j driver.Running) bool { return !j.Alive && !j.Started.IsZero() }

// A snapshot is the published state of a jail.
type snapshot struct {
	status  jailapi.JailStatus
	backoff drift.BackoffState
	record  Record
	readErr error // why the record cannot be read
}

// Status returns what is known of every jail since its last run, sorted by name. It never
// waits for a run or for the host. Do not change what the results point to.
func (m *Manager) Status() []jailapi.JailStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.options.Now()
	list := make([]jailapi.JailStatus, 0, len(m.snapshots))
	for _, name := range slices.Sorted(maps.Keys(m.snapshots)) {
		s := m.snapshots[name]
		if left := s.backoff.Until.Sub(now); left > 0 && !s.status.Running {
			retry, delay := int(left/time.Second), int(s.backoff.Delay/time.Second)
			s.status.Backoff = jailapi.Backoff{RetryIn: &retry, Delay: &delay}
		}
		if s.status.Ready && s.record.Spec.Spec.ReadinessProbe != nil {
			s.status.Message = m.probes.unready(name)
			s.status.Ready = s.status.Message == ""
		}
		list = append(list, s.status)
	}
	return list
}

// Observed reports whether Status has a result for every jail and every readiness probe. It has
// none right after a start.
func (m *Manager) Observed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, s := range m.snapshots {
		if s.status.Phase == jailapi.Unknown && s.status.LastError == "" ||
			s.status.Ready && s.record.Spec.Spec.ReadinessProbe != nil && m.probes.result(name) == nil {
			return false
		}
	}
	return true
}

// Unmanaged returns the jails that have a root file system and no record, sorted by name. Keel
// does not manage them.
func (m *Manager) Unmanaged(ctx context.Context) ([]string, error) {
	all, err := m.options.Driver.Datasets.List(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	strays := slices.DeleteFunc(below(all, rootDataset(m.options.Pool, "")), func(name string) bool {
		_, known := m.snapshots[name]
		return known
	})
	return strays, err
}

// snapshot returns the published state of a jail, or the zero value.
func (m *Manager) snapshot(name string) snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.snapshots[name]
}

// records returns all readable records and their replacements, sorted by name.
func (m *Manager) records() (all []Record) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.snapshots)) {
		all = append(all, m.snapshots[name].record.withNext()...)
	}
	return all
}

// jailsWhere returns the sorted names of the jails with a matching record.
func (m *Manager) jailsWhere(match func(Record) bool) []string {
	names := []string{}
	for _, r := range m.records() {
		if match(r) {
			names = append(names, r.Spec.Metadata.Name)
		}
	}
	return slices.Compact(names)
}

// publish publishes a status.
func (m *Manager) publish(name string, s snapshot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s.status.Name, s.status.ObservedSince = name, m.since
	m.snapshots[name] = s
}

// unpublish removes the status of a jail without a record.
func (m *Manager) unpublish(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.snapshots, name)
}

// status returns the state of a jail after its last run.
func (t *target) status() snapshot {
	t.mu.Lock()
	defer t.mu.Unlock()
	spec := &t.rec.Spec.Spec
	s := jailapi.JailStatus{
		Record:     jailapi.Record{Spec: t.rec.Spec.Redacted(), Stopped: t.rec.Stopped, EpairOrdinal: t.rec.EpairOrdinal, Deleting: t.rec.Deleting && t.rec.Next == nil},
		Phase:      t.phase(),
		Running:    t.history.Alive && t.history.listErr == nil,
		PID:        t.history.PID,
		Restarts:   t.history.restarts,
		LastExit:   t.history.lastExit,
		Address:    t.link().Address.Addr().String(),
		Limits:     jailapi.Limits{CPU: spec.Resources.CPU, Memory: spec.Resources.Memory, QuotaNotEnforced: t.Driver.QuotaNotEnforced},
		OOMKills:   t.history.OOMKills,
		PullFailed: errors.As(t.lastErr, new(*image.PullError)),
	}
	if t.rec.Image != nil {
		s.ImageDigest = t.rec.Image.Digest
	}
	if s.LastExit == nil && t.rec.Finished != nil {
		s.LastExit = &jailapi.Exit{Code: t.rec.Finished.Code}
	}
	s.Message, s.Progressing = t.activity()
	s.Progressing = s.Progressing && t.lastErr == nil
	s.Ready = s.Phase == jailapi.Running && s.Message == ""
	if started := t.history.Started; s.Running && !started.IsZero() {
		s.StartedAt = &started
	}
	if t.lastErr != nil {
		s.LastError = strings.Join(strings.Fields(t.lastErr.Error()), " ")
	}
	for _, v := range spec.Volumes {
		f, _ := t.report.At(drift.Path{"volumes", v.Name, "mounted"})
		s.Volumes = append(s.Volumes, jailapi.MountedState{Name: v.Name, MountPath: v.MountPath, Size: v.Size, Mounted: f.Observed == true})
	}
	if f, _ := t.report.At(drift.Path{"resources", "memory"}); f.Verdict == drift.NotCompared {
		s.Limits.NotEnforced = f.Reason
	}
	return snapshot{status: s, backoff: t.backoff, record: t.rec}
}

// activity explains why the jail is not ready, and reports whether a requested change is under
// way. It is called with t.mu held.
func (t *target) activity() (message string, progressing bool) {
	h := &t.history
	switch {
	case t.progress != "":
		return t.progress, true
	case t.rec.Next != nil && !t.shutdown:
		return "recreating", true
	case t.halted() && h.Root != "":
		return "stopping", true
	case t.shutdown:
		return "the host is shutting down", false
	case t.rec.Stopped:
		return "stopped until keel start", false
	case t.rec.Failed != "":
		return t.rec.Failed, false
	case t.rec.Outdated:
		return "restarting", true
	case t.phase() == jailapi.Pending:
		return "", true
	case h.Alive && t.rec.Spec.Spec.ReadinessProbe == nil && h.observed.Sub(h.Started).Abs() < t.MinReady:
		return "starting", false
	}
	return "", false
}

// phase is called with t.mu held.
func (t *target) phase() jailapi.Phase {
	switch {
	case t.rec.Deleting && t.rec.Next == nil:
		return jailapi.Deleting
	case t.history.listErr != nil:
		return jailapi.Unknown
	case t.history.Alive:
		return jailapi.Running
	case t.halted() && !t.history.observed.IsZero() || t.rec.Finished != nil:
		return jailapi.Stopped
	case t.lastErr == nil && (t.rec.Outdated || t.rec.Deleting):
		return jailapi.Pending
	case exited(t.history.Running) || t.lastErr != nil:
		return jailapi.BackOff
	case !t.rec.Provisioning:
		return jailapi.Unknown // it was started once, and this agent has not seen it yet
	}
	return jailapi.Pending
}

// exitOf returns the value of the field exit.
func exitOf(code *int) any {
	if code == nil {
		return "unknown"
	}
	return int64(*code)
}

// unreadable returns the state of a jail whose record cannot be read.
func unreadable(err error) snapshot {
	return snapshot{status: jailapi.JailStatus{Phase: jailapi.Unknown, LastError: fmt.Sprint(err)}, readErr: err}
}
