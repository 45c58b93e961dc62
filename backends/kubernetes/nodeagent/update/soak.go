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
	// While a node has not recovered from a rollback, the pause between two rounds of checks doubles from
	// minRecoveryPause up to maxRecoveryPause.
	minRecoveryPause = 5 * time.Second
	maxRecoveryPause = 2 * time.Minute
)

// soakMonitor keeps watching the node after an update has ended. The units of a committed update may still fail, and a
// node may recover some time after a rollback. The maps are keyed by NodeConfig name.
type soakMonitor struct {
	env     plugin.Env
	catalog Catalog
	host    *nodeconfig.Applier
	store   *store
	health  healthChecker

	soaks      map[string]*soak
	lateErrors map[string]lateError
}

// A soak is the period after a commit in which the agent keeps checking the update's units, because the rollout may
// meanwhile be applying the same revision to other nodes. The checks make no requests to the API server.
type soak struct {
	*soakRecord
	checks []health.Check
	next   time.Time
	// wasDown is set if a unit was inactive at the previous check. A unit must be inactive twice in a row to fail the
	// soak period, because someone may just be restarting it.
	wasDown bool
}

// soakRecord is the stored form of a soak period, in which the agent keeps checking the units of a finished update. It
// lets the next agent continue the checks.
type soakRecord struct {
	Checksum  string    `json:"checksum"` // of the revision
	Units     []string  `json:"units"`
	Until     time.Time `json:"until"`
	Boot      string    `json:"boot,omitempty"`
	Sensitive bool      `json:"sensitive,omitempty"`
	// Failure is the error that has ended the soak period, if any.
	Failure string `json:"failure,omitempty"`
}

// lateError is an error that occurred after a revision was committed.
type lateError struct {
	checksum string
	message  string
	// lasting is set if successful runs must not clear the error. A unit that keeps crashing is up most of the time, so
	// a successful run does not show that the problem is gone.
	lasting bool
}

// recoveryTimer schedules the checks of a node that was still unhealthy after a rollback.
type recoveryTimer struct {
	next  time.Time
	pause time.Duration
}

// startSoak begins to watch the units of an update, unless the given record is nil.
func (m *soakMonitor) startSoak(name string, record *soakRecord, checks []health.Check) {
	if record != nil {
		m.soaks[name] = &soak{soakRecord: record, checks: checks}
	}
}

func (m *soakMonitor) endSoak(name string) { delete(m.soaks, name) }

// forget stops checking the units of a NodeConfig's last update, and drops any error that occurred after that update.
func (m *soakMonitor) forget(name string) {
	m.endSoak(name)
	delete(m.lateErrors, name)
}

// resumeSoaks continues, after a restart of the agent, to watch the systemd units of recent
// updates, and reloads the failures found so far. It does not resume watching after a reboot,
// because a healthy unit may then start late or only on demand.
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

// failSoak stops checking the units of a NodeConfig's finished update, and records the given error. The node reports
// that error until the content of the NodeConfig changes.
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

// checkSoaks checks the systemd units of recently finished updates if they are due, and stops checking those whose time
// (the soak period) is over. It returns the names of the NodeConfigs whose units have just failed.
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

// noteRun remembers message as the latest error of the named NodeConfig, whose content has the
// given checksum. An empty message clears the error. If a service failed shortly after the update
// to that content, that error is kept instead.
func (m *soakMonitor) noteRun(name, checksum, message string) {
	if late := m.lateErrors[name]; !late.lasting || late.checksum != checksum {
		m.lateErrors[name] = lateError{checksum: checksum, message: message}
	}
}

// lateError returns the error that occurred after a NodeConfig's update to the content with the given checksum, or "".
// The node reports it in NodeRollout.Error.
func (m *soakMonitor) lateError(name, checksum string) string {
	if late := m.lateErrors[name]; late.checksum == checksum {
		return nodeconfig.Truncate(late.message, maxMessage)
	}

	return ""
}

// checkRecoveries repeats the health checks that still failed after an otherwise complete rollback, for example because
// the API server was down. Once they pass, it changes the outcome from Failed to RolledBack. It returns the names of
// the NodeConfigs that have recovered.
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
