package update

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/internal/process"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/systemd"
)

const (
	// soakInterval is how often the units of a committed update are checked.
	soakInterval = 2 * time.Second
	// The pause between two checks of a node that has not recovered doubles within these limits.
	minRecoveryPause = 5 * time.Second
	maxRecoveryPause = 2 * time.Minute
)

// soakMonitor follows updates that have ended: a committed one may still fail, and a node may recover late
// from a rollback. Its maps are by NodeConfig name.
type soakMonitor struct {
	env     plugin.Env
	catalog Catalog
	host    *nodeconfig.Applier
	store   *store
	health  healthChecker

	soaks      map[string]*soak
	lateErrors map[string]lateError
}

// soak watches the units of a committed update while other nodes may be following its example.
// It makes no requests to the API server.
type soak struct {
	*soakRecord
	checks []health.Check
	next   time.Time
	// wasDown tolerates one observation of a unit that someone is restarting.
	wasDown bool
}

// soakRecord lets the next agent continue a soak period.
type soakRecord struct {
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

// startSoak begins to watch the units of an update, unless record is nil.
func (m *soakMonitor) startSoak(name string, record *soakRecord, checks []health.Check) {
	if record != nil {
		m.soaks[name] = &soak{soakRecord: record, checks: checks}
	}
}

func (m *soakMonitor) endSoak(name string) { delete(m.soaks, name) }

// forget drops the soak period and the error of a NodeConfig.
func (m *soakMonitor) forget(name string) {
	m.endSoak(name)
	delete(m.lateErrors, name)
}

// resumeSoaks continues what an earlier agent was watching. A boot ends a soak period, because a
// unit may then start late, or on demand.
func (m *soakMonitor) resumeSoaks() {
	for name, record := range m.store.storedSoaks {
		switch {
		case record.Failure != "":
			m.lateErrors[name] = record.lastingError()
		case record.Boot == process.Boot(m.env.Root):
			m.startSoak(name, record, m.resumedChecks(record))
		}
	}

	clear(m.store.storedSoaks)
}

func (m *soakMonitor) resumedChecks(record *soakRecord) (checks []health.Check) {
	verifier := m.host.Verifier
	if record.Sensitive {
		verifier.Sensitive = func(string) bool { return true }
	}

	return health.Units(m.env.Run, record.Units, verifier)
}

func (r *soakRecord) lastingError() lateError {
	return lateError{checksum: r.Checksum, message: r.Failure, lasting: true}
}

// failSoak ends a soak period with an error, which stays for as long as the content does.
func (m *soakMonitor) failSoak(ctx context.Context, name string, cause error) {
	record := m.soaks[name].soakRecord
	record.Failure = nodeconfig.Truncate(health.Describe(cause), maxMessage)

	m.lateErrors[name] = record.lastingError()
	delete(m.soaks, name)

	c := m.catalog.Desired(name)
	if c == nil {
		return
	}

	if s := m.store.stateOf(c); s.Soak != nil {
		s.Soak = record
		_ = m.store.save(ctx, s) // logged
	}
}

// checkSoaks returns the NodeConfigs whose units have failed.
func (m *soakMonitor) checkSoaks(ctx context.Context) (failed []string) {
	now := m.env.Now()

	for name, p := range m.soaks {
		if now.After(p.Until) {
			delete(m.soaks, name)
		}
		if now.After(p.Until) || now.Before(p.next) {
			continue
		}

		err := cmp.Or(health.RunAll(ctx, p.checks, true)...)
		crashed := errors.As(err, new(*systemd.UnitError))
		down := errors.Is(err, health.ErrUnitInactive)

		if crashed || (down && p.wasDown) {
			m.failSoak(ctx, name, err)
			failed = append(failed, name)
		}

		p.next = now.Add(soakInterval)
		p.wasDown = down
	}

	return failed
}

// noteRun keeps the error of a run, which is empty after a success, unless that content has a lasting one.
func (m *soakMonitor) noteRun(name, checksum, message string) {
	if late := m.lateErrors[name]; !late.lasting || late.checksum != checksum {
		m.lateErrors[name] = lateError{checksum: checksum, message: message}
	}
}

// lateError returns the message for NodeRollout.Error.
func (m *soakMonitor) lateError(name, checksum string) string {
	if late := m.lateErrors[name]; late.checksum == checksum {
		return nodeconfig.Truncate(late.message, maxMessage)
	}

	return ""
}

// checkRecoveries corrects the reports of rollbacks that were complete, but whose checks passed late,
// for example because the API server was down. It returns the NodeConfigs concerned.
func (m *soakMonitor) checkRecoveries(ctx context.Context) (recovered []string) {
	for name, timer := range m.store.recovering {
		c := m.catalog.Desired(name)
		if c == nil || m.env.Now().Before(timer.next) {
			continue
		}

		s := m.store.stateOf(c)

		switch {
		case s.Unrecovered == nil:
			delete(m.store.recovering, name)
		case health.FirstFailure(ctx, m.health.checks(&s.Unrecovered.Attempt)) == nil:
			s.markRecovered()
			_ = m.store.save(ctx, s) // logged
			recovered = append(recovered, name)
		default:
			pause := min(max(2*timer.pause, minRecoveryPause), maxRecoveryPause)
			m.store.recovering[name] = recoveryTimer{next: m.env.Now().Add(pause), pause: pause}
		}
	}

	return recovered
}
