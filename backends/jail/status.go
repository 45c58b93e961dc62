package jail

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// history is the observed history of a jail's command.
type history struct {
	driver.Running
	listErr   error         // why the jail could not be listed
	lastExit  *jailapi.Exit // nil: none since the Manager was made
	exitedRun time.Time     // the start of the command that had lastExit
	restarts  int
}

// observe records the state of a jail at now.
func (l *history) observe(j driver.Running, now time.Time) {
	switch {
	case !exited(j):
	case !l.exitedRun.Equal(j.Started):
		l.lastExit, l.exitedRun = &jailapi.Exit{Code: j.Exit}, j.Started
		if l.Started.Equal(j.Started) && l.Alive {
			l.lastExit.At = &now // otherwise the time of the exit is unknown
		}
	case l.lastExit.Code == nil && j.Exit != nil: // it became known
		l.lastExit = &jailapi.Exit{Code: j.Exit, At: l.lastExit.At}
	}
	l.Running, l.listErr = j, nil
}

// exited reports whether a jail had a command that has ended.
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
		list = append(list, s.status)
	}
	return list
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
		Record:   jailapi.Record{Spec: t.rec.Spec, EpairOrdinal: t.rec.EpairOrdinal, Deleting: t.rec.Deleting},
		Phase:    t.phase(),
		Running:  t.history.Alive && t.history.listErr == nil,
		PID:      t.history.PID,
		Restarts: t.history.restarts,
		LastExit: t.history.lastExit,
		Address:  linkOf(t.node, t.rec.Spec).Address.Addr().String(),
		Limits:   jailapi.Limits{CPU: spec.Resources.CPU, Memory: spec.Resources.Memory},
	}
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

// phase is called with t.mu held.
func (t *target) phase() jailapi.Phase {
	switch {
	case t.rec.Deleting:
		return jailapi.Deleting
	case t.history.listErr != nil:
		return jailapi.Unknown
	case t.history.Alive:
		return jailapi.Running
	case exited(t.history.Running) && t.rec.staysStopped(exitOf(t.history.Running)):
		return jailapi.Stopped
	case exited(t.history.Running) || t.lastErr != nil:
		return jailapi.BackOff
	case !t.rec.Provisioning:
		return jailapi.Unknown // it was started once, and this agent has not seen it yet
	}
	return jailapi.Pending
}

// exitOf returns the value of the field exit.
func exitOf(j driver.Running) any {
	if j.Exit == nil {
		return "unknown"
	}
	return int64(*j.Exit)
}

// lastError returns err as the last error of a jail, unless it only reports that a run waits.
func lastError(last, err error) error {
	if wait := (*drift.Wait)(nil); errors.As(err, &wait) {
		return last
	}
	return err
}

// unreadable returns the state of a jail whose record cannot be read.
func unreadable(err error) snapshot {
	return snapshot{status: jailapi.JailStatus{Phase: jailapi.Unknown, LastError: fmt.Sprint(err)}, readErr: err}
}
