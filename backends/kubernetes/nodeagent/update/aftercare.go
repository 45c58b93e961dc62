package update

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/systemd"
)

const (
	// probationInterval is how often the units of a committed update are checked.
	probationInterval = 2 * time.Second
	// The pause between two checks of a node that has not recovered doubles within these limits.
	minRecoveryPause = 5 * time.Second
	maxRecoveryPause = 2 * time.Minute
)

// probation watches the units of a committed update while other nodes may be following its example.
// It makes no requests to the API server.
type probation struct {
	revision *nodeconfig.Revision
	checks   []Check
	next     time.Time
	until    time.Time
	// wasDown tolerates one observation of a unit that someone is restarting.
	wasDown bool
}

// lateError is what has gone wrong with a committed revision.
type lateError struct {
	checksum string
	message  string
	// lasting errors stay although later runs succeed: a unit that crashes is up most of the time.
	lasting bool
}

// recoveryTimer schedules the checks of a node that was still unhealthy after a rollback.
type recoveryTimer struct {
	next  time.Time
	pause time.Duration
}

// startProbation begins to watch the units of the update that s is about to commit.
func (m *Manager) startProbation(s *state, checks []Check) {
	if m.Coordinator != nil && len(checks) > 0 {
		until := m.Env.Now().Add(s.Attempt.Rollout.ProgressDeadline())
		m.probations[s.Name] = &probation{revision: s.Attempt.Revision, checks: checks, until: until}
	}
}

// checkProbations returns the NodeConfigs whose units have failed.
func (m *Manager) checkProbations(ctx context.Context) (failed []string) {
	now := m.Env.Now()

	for name, p := range m.probations {
		if now.After(p.until) {
			delete(m.probations, name)
		}
		if now.After(p.until) || now.Before(p.next) {
			continue
		}

		err := cmp.Or(runChecks(ctx, p.checks, true)...)
		crashed := errors.As(err, new(*systemd.UnitError))
		down := errors.Is(err, errUnitInactive)

		if crashed || (down && p.wasDown) {
			m.lateErrors[name] = lateError{checksum: p.revision.Checksum, message: describe(err), lasting: true}
			delete(m.probations, name)
			failed = append(failed, name)
		}

		p.next = now.Add(probationInterval)
		p.wasDown = down
	}

	return failed
}

// RecordRun adds the error of a run to the node's report, or removes it if message is empty. s is
// what Select returned for that run.
func (m *Manager) RecordRun(name string, s Selection, message string) {
	r, reported := m.reports[name]
	if !reported || s.Held != nil || r.GrantID == 0 {
		return
	}

	if late := m.lateErrors[name]; !late.lasting || late.checksum != s.checksum {
		m.lateErrors[name] = lateError{checksum: s.checksum, message: message}
	}

	r.Error = m.lateError(name, s.checksum)
	m.publish(name, &r)
}

// lateError returns the message for NodeRollout.Error.
func (m *Manager) lateError(name, checksum string) string {
	if late := m.lateErrors[name]; late.checksum == checksum {
		return nodeconfig.Truncate(late.message, maxMessage)
	}

	return ""
}

// checkRecoveries corrects the reports of rollbacks that were complete, but whose checks passed late,
// for example because the API server was down. It returns the NodeConfigs concerned.
func (m *Manager) checkRecoveries(ctx context.Context) (recovered []string) {
	for name, timer := range m.recovering {
		c := m.Catalog.Desired(name)
		if c == nil || m.Env.Now().Before(timer.next) {
			continue
		}

		s := m.stateOf(c)

		switch {
		case s.Unrecovered == nil:
			delete(m.recovering, name)
		case firstFailure(ctx, m.checks(&s.Unrecovered.Attempt)) == nil:
			s.recover()
			_ = m.save(ctx, s) // logged
			recovered = append(recovered, name)
		default:
			pause := min(max(2*timer.pause, minRecoveryPause), maxRecoveryPause)
			m.recovering[name] = recoveryTimer{next: m.Env.Now().Add(pause), pause: pause}
		}
	}

	return recovered
}
