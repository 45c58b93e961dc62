package rollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/restart"
	"github.com/tlspu/keel/core/systemd"
)

const heartbeatFile = "/run/keel/rollback-heartbeat"

func (t *Transaction) heartbeatFile() string {
	if t.name == specName {
		return "/run/keel/spec-rollback-heartbeat"
	}

	return heartbeatFile
}

// heartbeat holds readings of CLOCK_MONOTONIC, which is immune to changes of the wall clock.
type heartbeat struct {
	Started time.Duration `json:"started"`
	Healthy time.Duration `json:"healthy"` // 0 from a planned boot until the checks first pass
	Failure string        `json:"failure"` // of the latest checks
}

func (t *Transaction) startTimer(ctx context.Context, booting bool) error {
	h := heartbeat{Started: t.systemd().Monotonic()}
	if !booting {
		h.Healthy = h.Started
	}

	return t.save(ctx, t.heartbeatFile(), h)
}

// Heartbeat reports the result of the health checks. Only nil resets the watchdog's timer.
func (t *Transaction) Heartbeat(ctx context.Context, failure error) error {
	var h heartbeat
	if err := t.load(t.heartbeatFile(), &h); err != nil {
		return err
	}

	h.Failure = report.OneLine(failure)

	if failure == nil {
		h.Healthy = t.systemd().Monotonic()
	}

	return t.save(ctx, t.heartbeatFile(), h)
}

// Reboot restarts the host without causing a rollback. It fails if this update has already
// rebooted it.
func (t *Transaction) Reboot(ctx context.Context) error {
	if done, err := t.first(rebootDone); done != "" {
		return cmp.Or(err, errors.New("one reboot did not complete the change"))
	}
	if err := t.Save(ctx, rebootRequested, struct{}{}); err != nil {
		return err
	}

	return t.reboot(ctx)
}

// Rebooting reports whether Reboot was called during the current boot.
func (t *Transaction) Rebooting() (bool, error) {
	file, err := t.first(rebootRequested)
	return file != "", err
}

func (t *Transaction) reboot(ctx context.Context) error {
	return t.systemd().Do(ctx, "start", "reboot.target", "--job-mode=replace-irreversibly", "--no-block")
}

// Check aborts a pending update that has run out of time or was interrupted by a boot, and
// returns the resulting phase.
func (t *Transaction) Check(ctx context.Context) (Phase, error) {
	if phase, err := t.Phase(); err != nil || phase != Pending {
		return phase, err
	}

	if cause := t.expired(ctx); cause != nil && ctx.Err() == nil {
		if err := t.Abort(ctx, cause.Error()); err != nil {
			return Pending, err
		}
	}

	return t.Phase()
}

// expired returns the reason to abort. An update that cannot be supervised is aborted too.
func (t *Transaction) expired(ctx context.Context) error {
	var u Update
	var h heartbeat

	rebooting, err := t.Rebooting()
	if err != nil {
		return err
	}

	if err := t.Load(string(Pending), &u); err != nil {
		return err
	}

	err = t.load(t.heartbeatFile(), &h)
	now := t.systemd().Monotonic()
	switch {
	case host.IsMissing(err) && rebooting:
		if err := t.tree.Rename(t.path(rebootRequested), t.path(rebootDone)); err != nil {
			return err
		}

		return t.startTimer(ctx, true)
	case host.IsMissing(err):
		return errors.New("the host restarted unexpectedly during the update")
	case err != nil:
		return err
	case now-h.Started > u.Deadline:
		cause := cmp.Or(t.diagnose(ctx, u), h.Failure, "the update was not confirmed")
		return fmt.Errorf("%s (deadline of %s exceeded)", cause, u.Deadline)
	case !rebooting && h.Healthy > 0 && now-h.Healthy > u.UnhealthyTimeout:
		cause := cmp.Or(t.diagnose(ctx, u), h.Failure, "the node agent or a health check stopped responding")
		return fmt.Errorf("%s (unhealthy for %s)", cause, u.UnhealthyTimeout)
	}

	return nil
}

// diagnose returns the error of a crashed unit, which a dead agent could not report.
func (t *Transaction) diagnose(ctx context.Context, u Update) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	checker := restart.Pending{Run: t.run, Verifier: u.verifier()}
	for _, unit := range u.Units.All() {
		if failure, ok := errors.AsType[*systemd.UnitError](checker.CheckUnit(ctx, unit)); ok {
			return unit + ": " + failure.Error()
		}
	}

	return ""
}

// lists reports whether unit is one of Units.
func (u Update) lists(unit string) bool {
	return slices.ContainsFunc(u.Units.All(), func(name string) bool {
		return systemd.FullName(name) == systemd.FullName(unit)
	})
}

// verifier shows only the logs of listed units. Any other may log the Secrets of another NodeConfig.
func (u Update) verifier() systemd.Verifier {
	return systemd.Verifier{
		Window:    u.Window,
		Sensitive: func(unit string) bool { return u.Sensitive || !u.lists(unit) },
	}
}
