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

// life is what the runs of a jail learned about its command.
type life struct {
	driver.Running
	listed   error         // why the jail could not be listed
	lastExit *jailapi.Exit // nil: none since the Keeper was made
	of       time.Time     // the start of the command that had lastExit
	restarts int
}

// see records the state of a jail at now.
func (l *life) see(j driver.Running, now time.Time) {
	switch {
	case !ended(j):
	case !l.of.Equal(j.Started):
		l.lastExit, l.of = &jailapi.Exit{Code: j.Exit}, j.Started
		if l.Started.Equal(j.Started) && l.Alive {
			l.lastExit.At = &now // else it ended before anybody looked
		}
	case l.lastExit.Code == nil && j.Exit != nil: // it became known
		l.lastExit = &jailapi.Exit{Code: j.Exit, At: l.lastExit.At}
	}
	l.Running, l.listed = j, nil
}

// ended reports whether a jail had a command that has ended.
func ended(j driver.Running) bool { return !j.Alive && !j.Started.IsZero() }

// A shown is the published state of a jail.
type shown struct {
	status jailapi.JailStatus
	pause  drift.BackoffState
	record Record
	frozen error // why the record cannot be read
}

// Status returns what is known of every jail since its last run, sorted by name. It never
// waits for a run or for the host. Do not change what the results point to.
func (k *Manager) Status() []jailapi.JailStatus {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.options.Now()
	list := make([]jailapi.JailStatus, 0, len(k.shown))
	for _, name := range slices.Sorted(maps.Keys(k.shown)) {
		s := k.shown[name]
		if left := s.pause.Until.Sub(now); left > 0 && !s.status.Running {
			retry, delay := int(left/time.Second), int(s.pause.Delay/time.Second)
			s.status.Backoff = jailapi.Backoff{RetryIn: &retry, Delay: &delay}
		}
		list = append(list, s.status)
	}
	return list
}

// Strays returns the jails that have a root file system and no record, sorted by name. Keel
// does not manage them.
func (k *Manager) Strays(ctx context.Context) ([]string, error) {
	all, err := k.options.Driver.Datasets.List(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	strays := slices.DeleteFunc(below(all, rootDataset(k.options.Pool, "")), func(name string) bool {
		_, known := k.shown[name]
		return known
	})
	return strays, err
}

// show publishes a status.
func (k *Manager) show(name string, s shown) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s.status.Name, s.status.ObservedSince = name, k.since
	k.shown[name] = s
}

// hide removes the status of a jail without a record.
func (k *Manager) hide(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.shown, name)
}

// status returns the state of a jail after its last run.
func (t *target) status() shown {
	t.mu.Lock()
	defer t.mu.Unlock()
	spec := &t.rec.Spec.Spec
	s := jailapi.JailStatus{
		Record:   jailapi.Record{Spec: t.rec.Spec, EpairOrdinal: t.rec.EpairOrdinal, Deleting: t.rec.Deleting},
		Phase:    t.phase(),
		Running:  t.life.Alive && t.life.listed == nil,
		PID:      t.life.PID,
		Restarts: t.life.restarts,
		LastExit: t.life.lastExit,
		Address:  linkOf(t.node, t.rec.Spec).Address.Addr().String(),
		Limits:   jailapi.Limits{CPU: spec.Resources.CPU, Memory: spec.Resources.Memory},
	}
	if started := t.life.Started; s.Running && !started.IsZero() {
		s.StartedAt = &started
	}
	if t.last != nil {
		s.LastError = strings.Join(strings.Fields(t.last.Error()), " ")
	}
	for _, v := range spec.Volumes {
		f, _ := t.report.At(drift.Path{"volumes", v.Name, "mounted"})
		s.Volumes = append(s.Volumes, jailapi.MountedState{Name: v.Name, MountPath: v.MountPath, Size: v.Size, Mounted: f.Observed == true})
	}
	if f, _ := t.report.At(drift.Path{"resources", "memory"}); f.Verdict == drift.NotCompared {
		s.Limits.NotEnforced = f.Reason
	}
	return shown{status: s, pause: t.pause, record: t.rec}
}

// phase is called with t.mu held.
func (t *target) phase() jailapi.Phase {
	switch {
	case t.rec.Deleting:
		return jailapi.Deleting
	case t.life.listed != nil:
		return jailapi.Unknown
	case t.life.Alive:
		return jailapi.Running
	case ended(t.life.Running) && t.rec.leftAlone(exitOf(t.life.Running)):
		return jailapi.Stopped
	case ended(t.life.Running) || t.last != nil:
		return jailapi.BackOff
	case !t.rec.Provisioning:
		return jailapi.Unknown // it was started once, and this agent has not seen it yet
	}
	return jailapi.Pending
}

// exitOf returns the value of the leaf exit.
func exitOf(j driver.Running) any {
	if j.Exit == nil {
		return "unknown"
	}
	return int64(*j.Exit)
}

// lastError returns err as the last error of a jail, unless it only says that a run waits.
func lastError(last, err error) error {
	if wait := (*drift.Wait)(nil); errors.As(err, &wait) {
		return last
	}
	return err
}

// unreadable returns the state of a jail whose record cannot be read.
func unreadable(err error) shown {
	return shown{status: jailapi.JailStatus{Phase: jailapi.Unknown, LastError: fmt.Sprint(err)}, frozen: err}
}
