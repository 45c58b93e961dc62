package watchdog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	// AgentLockHolder is the name under which the node agent takes the host lock.
	AgentLockHolder = "keel node-agent"
	// ApplyLockHolder is the name under which a command takes the host lock during a health-checked apply.
	ApplyLockHolder = "keel, during a health-checked apply"
	// watchdogLockHolder is the name under which a rollback takes the host lock.
	watchdogLockHolder = "keel rollback-watchdog"
	// agentGracePeriod is how long the agent or the command may keep the host lock after an abort, before it is killed.
	agentGracePeriod = 10 * time.Second
	// rebootTimeout is how long the host may take to begin shutting down.
	rebootTimeout = 10 * time.Minute
)

// noteRunningState stores in u what a rollback needs to know about the host before the update:
// which units are running, and whether an administrator can log in. It also removes files that
// already exist from u.Journals, the list of files that a rollback deletes.
func (w *Watchdog) noteRunningState(ctx context.Context, u *Update) error {
	const properties = "UnitFileState,Transient,PartOf,BindsTo,Requires," + systemd.StateProperties

	units, err := w.systemd().Show(ctx, properties, "*.service", "*.socket", "*.timer", "*.path")
	if err != nil {
		return systemd.WithHint(err, "a rollout needs a host that runs systemd")
	}

	u.Administered = w.isAdministered()

	u.Active = slices.Clone(u.Active)
	for _, name := range slices.Sorted(maps.Keys(units)) {
		// Only enabled units, and units that depend on a listed unit, must run again after a rollback. Other units are
		// started on demand, and may stop by themselves.
		unit := units[name]
		dependencies := strings.Fields(unit["PartOf"] + " " + unit["BindsTo"] + " " + unit["Requires"])
		persistent := unit["UnitFileState"] == "enabled" || slices.ContainsFunc(dependencies, u.Units.Has)
		running := unit["ActiveState"] == "active" && unit["Transient"] != "yes" && w.systemd().ParseState(unit).Defect() == ""
		isWatchdog := name == Unit || name == ConfirmUnit || name == ApplyUnit

		if running && persistent && !isWatchdog && !slices.Contains(u.Active, name) {
			u.Active = append(u.Active, name)
		}
	}

	for _, name := range u.Units.All() { // these may be aliases, which the loop above does not match
		s, err := w.systemd().State(ctx, name)
		if err != nil {
			return err
		}

		healthy := s.Active() && !u.verifier().IsBroken(s)
		if healthy && !slices.Contains(u.Active, systemd.FullName(name)) {
			u.Active = append(u.Active, systemd.FullName(name))
		}
	}

	u.Journals = slices.DeleteFunc(slices.Clone(u.Journals), func(file string) bool {
		_, err := w.tree.Lstat(file)
		return !host.IsMissing(err) // the journal holds work from before the update, so a rollback must keep it
	})

	return nil
}

func (w *Watchdog) cause() string {
	record := causeRecord{Cause: "the update was aborted"}
	_ = w.Load(causeFile, &record) // Abort may have failed to store the cause

	return record.Cause
}

// Revert rolls back an aborted update in the calling process. It is for cases in which the watchdog's own process
// cannot run.
func (w *Watchdog) Revert(ctx context.Context) error { return w.revert(ctx, false) }

// RevertAndClose calls Revert, Result and Close in that order. The watchdog process may be reverting at the same
// time.
func (w *Watchdog) RevertAndClose(ctx context.Context) (Result, error) {
	if err := w.Revert(ctx); err != nil {
		return Result{}, err
	}

	result := w.Result()

	unlock, err := w.tree.Lock(ctx, watchdogLockHolder)
	if err != nil {
		return result, err
	}
	defer unlock()

	if phase, err := w.Phase(); err != nil || phase != Reverted { // the next update has begun
		return result, err
	}

	return result, errors.Join(w.Close(ctx), w.Delete())
}

// revert rolls back an aborted update as far as it can, and stores the Result. It is safe to
// interrupt and repeat. Set early while the host is still booting, to restore only files and
// accounts.
func (w *Watchdog) revert(ctx context.Context, early bool) error {
	unlock, err := w.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	if phase, err := w.Phase(); err != nil || phase != Aborted {
		return err
	}

	r := reverter{Watchdog: w, update: Update{Sensitive: true}}
	r.note(w.Load(string(Aborted), &r.update))

	if !early {
		r.note(w.awaitTransactions(ctx))
	}

	result := r.revertLog(ctx, early)
	if early || ctx.Err() != nil {
		return ctx.Err()
	}

	w.group(r.update).settle(ctx, result)

	err = w.Save(ctx, string(Reverted), result)
	if err == nil || ctx.Err() != nil {
		return err
	}

	// The result could not be saved, probably because the disk is full. A rename needs no space, and still ends the
	// rollback. Otherwise the rollback would repeat, and restart the units, for as long as the disk is full.
	return w.tree.Rename(w.path(string(Aborted)), w.path(string(Reverted)))
}

// lock takes the host lock for a rollback. If the agent or command whose update was aborted still
// holds the lock after agentGracePeriod, lock kills that process.
func (w *Watchdog) lock(ctx context.Context) (unlock func(), err error) {
	for {
		wasInstalling := w.isInstalling()

		attempt, cancel := context.WithTimeout(ctx, agentGracePeriod)
		unlock, err = w.tree.Lock(attempt, watchdogLockHolder)
		cancel()

		held, ok := errors.AsType[*host.LockedError](err)
		if !ok || ctx.Err() != nil {
			return unlock, err
		}

		if phase, _ := w.Phase(); phase != Aborted {
			continue // the lock holder is working on another update
		}

		if wasInstalling || w.isInstalling() {
			continue // the rollback must wait for the package manager anyway, and the lock holder then reports the result
		}

		agent, err := os.FindProcess(held.PID)
		isSupervised := held.Who == AgentLockHolder
		if w.name == Apply {
			isSupervised = held.Who == ApplyLockHolder
		}

		if err == nil && isSupervised && held.PID > 1 {
			_ = agent.Kill() // the next attempt shows whether it worked
		}
	}
}

// awaitTransactions waits for the commands that Keel started as transient units, such as package managers, because they
// keep running after the agent has died. systemd enforces their timeouts.
func (w *Watchdog) awaitTransactions(ctx context.Context) error {
	return wait.Poll{Interval: time.Second}.Until(ctx, func() (bool, error) {
		units, err := w.systemd().Show(ctx, "ActiveState,Transient,RuntimeMaxUSec", "keel-*.service")
		for _, unit := range units {
			running := unit["Transient"] == "yes" && unit["ActiveState"] != "failed"
			if running && unit["RuntimeMaxUSec"] != "infinity" {
				return false, nil
			}
		}

		return true, err
	})
}

// reverter holds the state of one attempt at a rollback.
type reverter struct {
	*Watchdog
	update   Update
	problems []string
}

func (r *reverter) note(errs ...error) {
	for _, err := range errs {
		if text := report.OneLine(err); err != nil && !slices.Contains(r.problems, text) {
			r.problems = append(r.problems, text)
		}
	}
}

// revertLog undoes all recorded changes of the update, and returns the result. If early is set, the
// host is still booting, and only files and accounts are restored.
func (r *reverter) revertLog(ctx context.Context, early bool) Result {
	records, errs := r.Watchdog.group(r.update).records(ctx)
	r.note(errs...)

	documents := history.DocumentsOf(records)
	r.update.include(documents)

	entry := r.newEntry(documents)
	defer entry.close(ctx)

	options := revert.Options{
		Tree:            r.tree,
		Run:             r.run,
		Handlers:        r.handlers,
		Root:            r.root,
		HasUnits:        len(r.update.Units.All()) > 0,
		Mode:            revert.Rollback,
		Recorder:        entry,
		OnlyOverwritten: !r.update.Late,
		Sensitive:       r.update.Sensitive,
	}
	if r.update.Late {
		options.Mode = revert.KeepLater
	}

	plan := revert.New(ctx, options, records)

	switch err := r.guard(plan); {
	case err != nil:
		r.note(err)
	case early:
		plan.ApplyEarly(ctx)
	default:
		if len(records)+len(r.problems) > 0 { // with an empty log, nothing was changed, so no unit needs a restart
			r.note(r.kernel().Around(ctx, r.run, func() {
				errs := plan.Apply(ctx, r.units(documents))
				r.note(append(plan.Problems(), errs...)...)
			}))
		}

		r.note(r.awaitHealthChecks(ctx, documents))

		r.removeJournals(ctx)
	}

	result := Result{Cause: r.cause(), Problems: r.problems}
	if r.update.Late && !early {
		entry.markUndone(ctx, result)
	}

	if restored := plan.RestoredVersions(); restored != "" {
		result.Cause += "; " + restored
	}

	if lost := plan.Overwritten(); lost != nil {
		result.Cause += "; later edits to " + strings.Join(lost, ", ") + " were overwritten, see keel history"
	}

	return result
}

// guard returns an error if the rollback would lock the administrators out, because their access now depends on the
// update.
func (r *reverter) guard(plan *revert.Plan) error {
	if !r.update.Administered || r.update.AllowLockout {
		return nil
	}

	return access.CheckDraft(&r.tree.View, plan.Draft(), r.now())
}

func (r *reverter) units(documents []*history.Document) *revert.Units {
	units := &revert.Units{
		Run:      r.run,
		Listed:   r.update.Units,
		Active:   r.update.Active,
		Verifier: r.update.verifier(),
		BeforeRestart: func(ctx context.Context) error {
			return errors.Join(r.undoReboot(ctx), r.finishBoot(ctx))
		},
	}

	for i, d := range documents {
		units.Failed = restart.Union(units.Failed, d.Failed)

		// Only the first document has seen the host as it was before the update.
		if i == 0 && !r.update.Late {
			units.Active = restart.Union(units.Active, d.Running)
		} else {
			units.Ran = restart.Union(units.Ran, d.Running)
		}
	}

	return units
}

// awaitHealthChecks returns an error unless the health checks that passed before a command's change pass again. An
// agent repeats its checks itself.
func (r *reverter) awaitHealthChecks(ctx context.Context, documents []*history.Document) error {
	isOfCommand := r.name == Apply || r.name == Confirm
	if !isOfCommand || len(r.problems) > 0 {
		return nil
	}

	return health.AwaitDocuments(ctx, r.run, documents, r.now)
}

// finishBoot leaves emergency mode, into which the reverted change has sent the host, for example with a bad line in
// fstab. Until the boot is complete, /run/nologin lets only root log in.
func (r *reverter) finishBoot(ctx context.Context) error {
	const emergency = "emergency.target"

	if s, err := r.systemd().State(ctx, emergency); err != nil || (!s.Active() && !s.HasJob) {
		return err
	}

	// Forget the failures of the first attempt. A unit that is still wanted is started again, and may fail again.
	if err := r.systemd().ResetFailed(ctx, "*"); err != nil {
		return err
	}

	var failure error

	// systemd refuses the start while it is still entering emergency mode.
	err := wait.Poll{Interval: time.Second, Timeout: revert.Timeout}.Until(ctx, func() (bool, error) {
		failure = r.systemd().Do(ctx, "start", "default.target")

		s, err := r.systemd().State(ctx, emergency)

		return failure == nil && !s.Active() && !s.HasJob, err
	})
	if err != nil {
		return fmt.Errorf("the host is still in emergency mode, in which only root can log in; "+
			"see systemctl --failed, and then run systemctl default: %w", cmp.Or(failure, err))
	}

	return nil
}

func (r *reverter) removeJournals(ctx context.Context) {
	for _, journal := range r.update.Journals {
		if ctx.Err() == nil {
			_, err := r.tree.Remove(journal)
			r.note(err)
		}
	}
}

// undoReboot reboots the host into the restored files, if the update had rebooted it into the new files. In that case
// it blocks until the shutdown, and the rollback continues after the boot.
func (r *reverter) undoReboot(ctx context.Context) error {
	marker, err := r.first(rebootDone, rebootUndoing)
	switch {
	case err != nil, marker == "", ctx.Err() != nil:
		return err
	case !r.update.MayReboot:
		return errors.New("the host needs a reboot, which spec.rollout.disruption does not allow")
	case marker == rebootDone:
		if err := r.startTimer(ctx, true); err != nil {
			return err
		}
		if err := r.tree.Rename(r.path(rebootDone), r.path(rebootUndoing)); err != nil {
			return err
		}
	}

	if _, err := r.tree.Lstat(r.service().heartbeatFile()); host.IsMissing(err) {
		return nil // the heartbeat in /run is gone, so the reboot has happened
	}

	err = r.reboot(ctx) // the shutdown may kill the command

	_ = wait.Sleep(ctx, rebootTimeout) // the shutdown cancels ctx

	return cmp.Or(err, errors.New("the host did not reboot"))
}
