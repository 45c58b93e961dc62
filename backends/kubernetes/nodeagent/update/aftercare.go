package update

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig"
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
	*probationRecord
	checks []Check
	next   time.Time
	// wasDown tolerates one observation of a unit that someone is restarting.
	wasDown bool
}

// probationRecord lets the next agent continue a probation.
type probationRecord struct {
	Checksum  string    `json:"checksum"` // of the revision
	Units     []string  `json:"units"`
	Until     time.Time `json:"until"`
	Boot      string    `json:"boot,omitempty"`
	Sensitive bool      `json:"sensitive,omitempty"`
	// Failure is the error that has ended it.
	Failure string `json:"failure,omitempty"`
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

// newProbation returns the probation of an update that is about to commit, or nil if it needs none.
func (m *Manager) newProbation(a *attempt, unitChecks []Check) *probationRecord {
	if m.Coordinator == nil || len(unitChecks) == 0 {
		return nil
	}

	record := &probationRecord{
		Checksum:  a.Revision.Checksum,
		Until:     m.Env.Now().Add(a.Rollout.ProgressDeadline()),
		Boot:      bootOf(m.Env.Root),
		Sensitive: a.Sensitive,
	}

	for _, c := range unitChecks {
		record.Units = append(record.Units, c.Name)
	}

	return record
}

// startProbation begins to watch the units of an update, unless record is nil.
func (m *Manager) startProbation(name string, record *probationRecord, checks []Check) {
	if record != nil {
		m.probations[name] = &probation{probationRecord: record, checks: checks}
	}
}

// resumeProbations continues what an earlier agent was watching. A boot ends a probation, because a
// unit may then start late, or on demand.
func (m *Manager) resumeProbations() {
	for name, record := range m.storedProbations {
		switch {
		case record.Failure != "":
			m.lateErrors[name] = record.lastingError()
		case record.Boot == bootOf(m.Env.Root):
			m.startProbation(name, record, m.resumedChecks(record))
		}
	}

	clear(m.storedProbations)
}

func (m *Manager) resumedChecks(record *probationRecord) (checks []Check) {
	verifier := m.host.Verifier
	if record.Sensitive {
		verifier.Sensitive = func(string) bool { return true }
	}

	for _, unit := range record.Units {
		checks = append(checks, m.unitCheck(unit, verifier))
	}

	return checks
}

func (r *probationRecord) lastingError() lateError {
	return lateError{checksum: r.Checksum, message: r.Failure, lasting: true}
}

// failProbation ends a probation with an error, which stays for as long as the content does.
func (m *Manager) failProbation(ctx context.Context, name string, cause error) {
	record := m.probations[name].probationRecord
	record.Failure = nodeconfig.Truncate(describe(cause), maxMessage)

	m.lateErrors[name] = record.lastingError()
	delete(m.probations, name)

	c := m.Catalog.Desired(name)
	if c == nil {
		return
	}

	if s := m.stateOf(c); s.Probation != nil {
		s.Probation = record
		_ = m.save(ctx, s) // logged
	}
}

// checkProbations returns the NodeConfigs whose units have failed.
func (m *Manager) checkProbations(ctx context.Context) (failed []string) {
	now := m.Env.Now()

	for name, p := range m.probations {
		if now.After(p.Until) {
			delete(m.probations, name)
		}
		if now.After(p.Until) || now.Before(p.next) {
			continue
		}

		err := cmp.Or(runChecks(ctx, p.checks, true)...)
		crashed := errors.As(err, new(*systemd.UnitError))
		down := errors.Is(err, errUnitInactive)

		if crashed || (down && p.wasDown) {
			m.failProbation(ctx, name, err)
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
			s.markRecovered()
			_ = m.save(ctx, s) // logged
			recovered = append(recovered, name)
		default:
			pause := min(max(2*timer.pause, minRecoveryPause), maxRecoveryPause)
			m.recovering[name] = recoveryTimer{next: m.Env.Now().Add(pause), pause: pause}
		}
	}

	return recovered
}
