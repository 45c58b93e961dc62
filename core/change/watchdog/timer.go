package watchdog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// heartbeat is the content of the heartbeat file. Its times are readings of CLOCK_MONOTONIC, which is immune to changes
// of the wall clock.
type heartbeat struct {
	Started time.Duration `json:"started"`
	Healthy time.Duration `json:"healthy"` // when the checks last passed; 0 after a planned boot
	Failure string        `json:"failure"` // the error of the latest checks, or ""
}

func (w *Watchdog) startTimer(ctx context.Context, booting bool) error {
	h := heartbeat{Started: w.systemd().Monotonic()}
	if !booting {
		h.Healthy = h.Started
	}

	return w.save(ctx, w.service().heartbeatFile(), h)
}

// Heartbeat reports the result of the health checks to the watchdog. A nil failure resets the timer for
// Update.UnhealthyTimeout.
func (w *Watchdog) Heartbeat(ctx context.Context, failure error) error {
	var h heartbeat
	if err := w.load(w.service().heartbeatFile(), &h); err != nil {
		return err
	}

	h.Failure = report.OneLine(failure)

	// Healthy remains 0 after a planned boot, which disables UnhealthyTimeout. Services may then take minutes to come
	// up one by one, so only the deadline applies.
	if failure == nil && h.Healthy > 0 {
		h.Healthy = w.systemd().Monotonic()
	}

	return w.save(ctx, w.service().heartbeatFile(), h)
}

// Reboot restarts the host without causing a rollback. It returns an error if this update has already rebooted the
// host.
func (w *Watchdog) Reboot(ctx context.Context) error {
	if done, err := w.first(rebootDone); done != "" {
		return cmp.Or(err, errors.New("one reboot did not complete the change"))
	}
	if err := w.Save(ctx, rebootRequested, struct{}{}); err != nil {
		return err
	}

	return w.reboot(ctx)
}

// Rebooting reports whether Reboot was called during the current boot.
func (w *Watchdog) Rebooting() (bool, error) {
	file, err := w.first(rebootRequested)
	return file != "", err
}

// Rebooted reports whether the host has booted since Reboot.
func (w *Watchdog) Rebooted() (bool, error) {
	file, err := w.first(rebootDone)
	return file != "", err
}

func (w *Watchdog) reboot(ctx context.Context) error {
	return w.systemd().Do(ctx, "start", "reboot.target", "--job-mode=replace-irreversibly", "--no-block")
}

// Check aborts a pending update that has run out of time or was interrupted by a boot, and
// returns the resulting phase.
func (w *Watchdog) Check(ctx context.Context) (Phase, error) {
	if phase, err := w.Phase(); err != nil || phase != Pending {
		return phase, err
	}

	if cause := w.expired(ctx); cause != nil && ctx.Err() == nil {
		if err := w.Abort(ctx, cause.Error()); err != nil {
			return Pending, err
		}
	}

	return w.Phase()
}

// expired returns why the pending update must be rolled back, or nil if it may continue. The
// reasons are a missed deadline, health checks that failed for too long, an unexpected reboot, and
// unreadable watchdog files. After a reboot that the update requested, expired restarts the timer.
func (w *Watchdog) expired(ctx context.Context) error {
	var u Update
	var h heartbeat

	rebooting, err := w.Rebooting()
	if err != nil {
		return err
	}

	if err := w.Load(string(Pending), &u); err != nil {
		return err
	}

	err = w.load(w.service().heartbeatFile(), &h)
	now := w.systemd().Monotonic()
	unhealthyFor := now - max(h.Healthy, w.lastInstallation(ctx, now))
	isOverdue := !rebooting && h.Healthy > 0 && unhealthyFor > u.UnhealthyTimeout

	switch {
	case host.IsMissing(err) && rebooting:
		if err := w.tree.Rename(w.path(rebootRequested), w.path(rebootDone)); err != nil {
			return err
		}

		return w.startTimer(ctx, true)
	case host.IsMissing(err):
		return errors.New("the host restarted unexpectedly during the update")
	case err != nil:
		return err
	case now-h.Started > u.Deadline:
		cause := cmp.Or(w.diagnose(ctx, u), h.Failure, "the update was not confirmed")
		return fmt.Errorf("%s (deadline of %s exceeded)", cause, u.Deadline)
	case isOverdue && w.name == Confirm: // nothing is known to be unhealthy
		return fmt.Errorf("keel confirm did not run in time (%s)", u.UnhealthyTimeout)
	case isOverdue:
		cause := cmp.Or(w.diagnose(ctx, u), h.Failure, "Keel or a health check stopped responding")
		return fmt.Errorf("%s (unhealthy for %s)", cause, u.UnhealthyTimeout)
	}

	return nil
}

// isInstalling reports whether Keel's package manager is running. systemd keeps the file of a transient unit for as long
// as the unit runs.
func (w *Watchdog) isInstalling() bool {
	_, err := w.tree.Lstat("/run/systemd/transient/" + handler.PackageUnit + ".service")
	return err == nil
}

// lastInstallation returns when Keel's package manager was last seen running, or 0. A package may stop its service
// for the whole installation, so Update.UnhealthyTimeout begins only afterwards.
func (w *Watchdog) lastInstallation(ctx context.Context, now time.Duration) time.Duration {
	seen := heartbeat{Healthy: now}

	if w.isInstalling() {
		_ = w.save(ctx, w.service().installationFile(), seen) // without the file, the timeout only ends earlier
		return now
	}

	if err := w.load(w.service().installationFile(), &seen); err != nil {
		return 0
	}

	return seen.Healthy
}

// diagnose returns the error of the first crashed unit of the update, or "". The watchdog checks the units itself,
// because the agent may have died before it could report the error.
func (w *Watchdog) diagnose(ctx context.Context, u Update) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	checker := restart.Pending{Run: w.run, Verifier: u.verifier()}
	for _, unit := range u.Units.All() {
		if failure, ok := errors.AsType[*systemd.UnitError](checker.CheckUnit(ctx, unit)); ok {
			return unit + ": " + failure.Error()
		}
	}

	return ""
}

// verifier returns the Verifier that checks whether units stay up. Its errors quote logs only for
// units in u.Units, because the logs of other units could reveal another NodeConfig's Secrets.
func (u Update) verifier() systemd.Verifier {
	return systemd.Verifier{
		Window:    u.Window,
		Sensitive: func(unit string) bool { return u.Sensitive || !u.Units.Has(unit) },
	}
}
