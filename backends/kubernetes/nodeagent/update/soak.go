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
func (a *soakMonitor) startSoak(name string, record *soakRecord, checks []health.Check) {
	if record != nil {
		a.soaks[name] = &soak{soakRecord: record, checks: checks}
	}
}

func (a *soakMonitor) endSoak(name string) { delete(a.soaks, name) }

// forget drops the soak period and the error of a NodeConfig.
func (a *soakMonitor) forget(name string) {
	a.endSoak(name)
	delete(a.lateErrors, name)
}

// resumeSoaks continues what an earlier agent was watching. A boot ends a soak period, because a
// unit may then start late, or on demand.
func (a *soakMonitor) resumeSoaks() {
	for name, record := range a.store.storedSoaks {
		switch {
		case record.Failure != "":
			a.lateErrors[name] = record.lastingError()
		case record.Boot == process.Boot(a.env.Root):
			a.startSoak(name, record, a.resumedChecks(record))
		}
	}

	clear(a.store.storedSoaks)
}

func (a *soakMonitor) resumedChecks(record *soakRecord) (checks []health.Check) {
	verifier := a.host.Verifier
	if record.Sensitive {
		verifier.Sensitive = func(string) bool { return true }
	}

	return health.Units(a.env.Run, record.Units, verifier)
}

func (r *soakRecord) lastingError() lateError {
	return lateError{checksum: r.Checksum, message: r.Failure, lasting: true}
}

// failSoak ends a soak period with an error, which stays for as long as the content does.
func (a *soakMonitor) failSoak(ctx context.Context, name string, cause error) {
	record := a.soaks[name].soakRecord
	record.Failure = nodeconfig.Truncate(health.Describe(cause), maxMessage)

	a.lateErrors[name] = record.lastingError()
	delete(a.soaks, name)

	c := a.catalog.Desired(name)
	if c == nil {
		return
	}

	if s := a.store.stateOf(c); s.Soak != nil {
		s.Soak = record
		_ = a.store.save(ctx, s) // logged
	}
}

// checkSoaks returns the NodeConfigs whose units have failed.
func (a *soakMonitor) checkSoaks(ctx context.Context) (failed []string) {
	now := a.env.Now()

	for name, p := range a.soaks {
		if now.After(p.Until) {
			delete(a.soaks, name)
		}
		if now.After(p.Until) || now.Before(p.next) {
			continue
		}

		err := cmp.Or(health.RunAll(ctx, p.checks, true)...)
		crashed := errors.As(err, new(*systemd.UnitError))
		down := errors.Is(err, health.ErrUnitInactive)

		if crashed || (down && p.wasDown) {
			a.failSoak(ctx, name, err)
			failed = append(failed, name)
		}

		p.next = now.Add(soakInterval)
		p.wasDown = down
	}

	return failed
}

// noteRun keeps the error of a run, which is empty after a success, unless that content has a lasting one.
func (a *soakMonitor) noteRun(name, checksum, message string) {
	if late := a.lateErrors[name]; !late.lasting || late.checksum != checksum {
		a.lateErrors[name] = lateError{checksum: checksum, message: message}
	}
}

// lateError returns the message for NodeRollout.Error.
func (a *soakMonitor) lateError(name, checksum string) string {
	if late := a.lateErrors[name]; late.checksum == checksum {
		return nodeconfig.Truncate(late.message, maxMessage)
	}

	return ""
}

// checkRecoveries corrects the reports of rollbacks that were complete, but whose checks passed late,
// for example because the API server was down. It returns the NodeConfigs concerned.
func (a *soakMonitor) checkRecoveries(ctx context.Context) (recovered []string) {
	for name, timer := range a.store.recovering {
		c := a.catalog.Desired(name)
		if c == nil || a.env.Now().Before(timer.next) {
			continue
		}

		s := a.store.stateOf(c)

		switch {
		case s.Unrecovered == nil:
			delete(a.store.recovering, name)
		case health.FirstFailure(ctx, a.health.checks(&s.Unrecovered.Attempt)) == nil:
			s.markRecovered()
			_ = a.store.save(ctx, s) // logged
			recovered = append(recovered, name)
		default:
			pause := min(max(2*timer.pause, minRecoveryPause), maxRecoveryPause)
			a.store.recovering[name] = recoveryTimer{next: a.env.Now().Add(pause), pause: pause}
		}
	}

	return recovered
}
