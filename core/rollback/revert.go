package rollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/systemd"
	"github.com/tlspu/keel/core/wait"
)

const (
	// AgentLockHolder is the name under which the node agent takes the host lock.
	AgentLockHolder = "keel node-agent"
	// agentGracePeriod is how long an agent may keep that lock after an abort.
	agentGracePeriod = 10 * time.Second
	// unitTimeout bounds one job of systemd.
	unitTimeout = 90 * time.Second
	// rebootTimeout is how long the host may take to begin shutting down.
	rebootTimeout = 10 * time.Minute
)

// noteRunningState records the state that a rollback has to restore besides the undo log.
func (t *Transaction) noteRunningState(ctx context.Context, u *Update) error {
	const properties = "ActiveState,UnitFileState,Transient,PartOf,BindsTo,Requires"

	units, err := t.systemd().Show(ctx, properties, "*.service", "*.socket", "*.timer", "*.path")
	if err != nil {
		return systemd.WithHint(err, "a rollout needs a host that runs systemd")
	}

	u.Active = slices.Clone(u.Active)
	for _, name := range slices.Sorted(maps.Keys(units)) {
		// Other units are started on demand, and may stop by themselves.
		unit := units[name]
		dependencies := strings.Fields(unit["PartOf"] + " " + unit["BindsTo"] + " " + unit["Requires"])
		persistent := unit["UnitFileState"] == "enabled" || slices.ContainsFunc(dependencies, u.lists)
		running := unit["ActiveState"] == "active" && unit["Transient"] != "yes"
		isWatchdog := name == Unit || name == SpecUnit

		if running && persistent && !isWatchdog && !slices.Contains(u.Active, name) {
			u.Active = append(u.Active, name)
		}
	}

	for _, name := range u.Units.All() { // may be aliases
		s, err := t.systemd().State(ctx, name)
		if err != nil {
			return err
		}

		healthy := s.Active() && !u.verifier().CrashLooping(s)
		if healthy && !slices.Contains(u.Active, systemd.FullName(name)) {
			u.Active = append(u.Active, systemd.FullName(name))
		}
	}

	u.Journals = slices.DeleteFunc(slices.Clone(u.Journals), func(file string) bool {
		_, err := t.tree.Lstat(file)
		return !host.IsMissing(err) // its work predates the update
	})

	return nil
}

func (t *Transaction) cause() string {
	record := causeRecord{Cause: "the update was aborted"}
	_ = t.Load(causeFile, &record) // see Abort

	return record.Cause
}

// Revert rolls back an aborted transaction in this process, for when the watchdog cannot run.
func (t *Transaction) Revert(ctx context.Context) error { return t.revert(ctx, false) }

// revert restores as much as it can and stores the Result. It can be interrupted and repeated
// at any point. With early, it stops before the steps that need a booted system.
func (t *Transaction) revert(ctx context.Context, early bool) error {
	unlock, err := t.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()

	if phase, err := t.Phase(); err != nil || phase != Aborted {
		return err
	}

	r := reverter{Transaction: t, log: t.Log(), update: Update{Sensitive: true}}
	r.note(t.Load(string(Aborted), &r.update))

	_, err = t.tree.Lstat(t.path("undo"))
	r.note(err)

	records, err := r.log.Records()
	r.note(err)

	if early {
		r.undo(ctx, records, func(record *host.UndoRecord) bool { return record.File != nil })
		return ctx.Err()
	}

	r.note(t.awaitTransactions(ctx))
	r.undo(ctx, records, func(record *host.UndoRecord) bool { return !record.Deferred })

	if len(records)+len(r.problems) > 0 { // otherwise nothing was changed, and nothing restarted
		r.note(t.systemd().DaemonReload(ctx))

		errs := r.undo(ctx, records, func(*host.UndoRecord) bool { return true }) // also retries failures
		r.note(errs...)

		r.note(r.undoReboot(ctx))
		r.restoreUnits(ctx)
	}

	if err := ctx.Err(); err != nil {
		return err
	}

	for _, journal := range r.update.Journals {
		_, err := t.tree.Remove(journal)
		r.note(err)
	}

	err = t.Save(ctx, string(Reverted), Result{Cause: t.cause(), Problems: r.problems})
	if err == nil || ctx.Err() != nil {
		return err
	}

	// This needs no space. Repeating the rollback would restart the units for as long as the disk is full.
	return t.tree.Rename(t.path(string(Aborted)), t.path(string(Reverted)))
}

// lock takes the host lock, and kills an agent that does not release it.
func (t *Transaction) lock(ctx context.Context) (unlock func(), err error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, agentGracePeriod)
		unlock, err = t.tree.Lock(attempt, "keel rollback-watchdog")
		cancel()

		held, ok := errors.AsType[*host.LockedError](err)
		if !ok || ctx.Err() != nil {
			return unlock, err
		}

		agent, err := os.FindProcess(held.PID)
		if err == nil && held.Who == AgentLockHolder && held.PID > 1 {
			_ = agent.Kill() // the next attempt shows whether it worked
		}
	}
}

// awaitTransactions waits for the package managers and other commands that outlive the agent
// as transient units. systemd enforces their timeouts.
func (t *Transaction) awaitTransactions(ctx context.Context) error {
	return wait.Poll{Interval: time.Second}.Until(ctx, func() (bool, error) {
		units, err := t.systemd().Show(ctx, "ActiveState,Transient,RuntimeMaxUSec", "keel-*.service")
		for _, unit := range units {
			running := unit["Transient"] == "yes" && unit["ActiveState"] != "failed"
			if running && unit["RuntimeMaxUSec"] != "infinity" {
				return false, nil
			}
		}

		return true, err
	})
}

// reverter is one attempt at a rollback.
type reverter struct {
	*Transaction
	update   Update
	log      *host.UndoLog
	problems []string
}

func (r *reverter) note(errs ...error) {
	for _, err := range errs {
		if text := report.OneLine(err); err != nil && !slices.Contains(r.problems, text) {
			r.problems = append(r.problems, text)
		}
	}
}

// undo reverts the selected records, newest first. After a failure it skips the older records
// of the same file, which a retry would otherwise overwrite with newer content, and those of its
// directories, which cannot be removed before it.
func (r *reverter) undo(
	ctx context.Context,
	records []*host.UndoRecord,
	selected func(*host.UndoRecord) bool,
) (errs []error) {
	failed := map[string]bool{}
	for _, record := range undoOrder(records) {
		blocked := record.File != nil && failed[string(record.File.Path)]
		if record.Done || !selected(record) || ctx.Err() != nil || blocked {
			continue
		}

		var err error
		switch {
		case record.File != nil:
			err = r.log.Restore(ctx, record)
			for p := string(record.File.Path); err != nil && !failed[p]; p = path.Dir(p) {
				failed[p] = true
			}
		case record.Irreversible != "":
			err = errors.New("cannot be undone: " + record.Irreversible)
		default:
			_, err = r.run.Run(ctx, command.Cmd{Argv: record.Command, Timeout: unitTimeout})
			if exit, ok := errors.AsType[*command.ExitError](err); ok && r.update.Sensitive {
				err = fmt.Errorf("run %s: exit status %d", record.Command[0], exit.Code)
			}
		}

		if err == nil {
			err = r.log.MarkDone(record)
		}

		errs = append(errs, err)
	}

	return errs
}

// undoOrder returns the records newest first, and then the commands to repeat, oldest first.
func undoOrder(records []*host.UndoRecord) []*host.UndoRecord {
	var reverted, repeated []*host.UndoRecord

	for _, record := range records {
		if record.Repeat {
			repeated = append(repeated, record)
		} else {
			reverted = append(reverted, record)
		}
	}

	slices.Reverse(reverted)

	return append(reverted, repeated...)
}

// undoReboot boots into the restored files if the update booted into the new ones. In that
// case it blocks until the shutdown, and the rollback continues after the boot.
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

	if _, err := r.tree.Lstat(r.heartbeatFile()); host.IsMissing(err) {
		return nil // this is the next boot
	}

	err = r.reboot(ctx) // the shutdown may kill the command

	_ = wait.Sleep(ctx, rebootTimeout) // the shutdown cancels ctx

	return cmp.Or(err, errors.New("the host did not reboot"))
}

// restoreUnits makes the listed units read the restored files, and then starts those that
// went down with them.
func (r *reverter) restoreUnits(ctx context.Context) {
	touched := r.restartListedUnits(ctx)
	started := r.startActiveUnits(ctx, touched)

	verifier := r.update.verifier()
	for _, invocation := range started {
		if err := verifier.Await(ctx, r.systemd(), invocation); err != nil {
			r.note(fmt.Errorf("%s: %w", invocation.Unit, err))
		}
	}
}

// restartListedUnits restarts or reloads the units of the update, and returns their full names.
// It leaves out those that were stopped on purpose.
func (r *reverter) restartListedUnits(ctx context.Context) (touched []string) {
	client := r.systemd()
	units := r.update.Units

	for i, unit := range units.All() {
		s, err := client.State(ctx, unit)
		if err != nil {
			r.note(err)
			continue
		}

		reload := i >= len(units.Restart)
		nothingToReload := reload && s.Down()
		if s.LoadState != "loaded" || s.Stopped() || nothingToReload {
			continue
		}

		r.note(client.ResetFailed(ctx, unit))
		if reload {
			err = client.Do(ctx, "reload-or-restart", unit)
		} else {
			err = r.restart(ctx, unit)
		}

		touched = append(touched, systemd.FullName(unit))
		if slices.Contains(r.update.Active, systemd.FullName(unit)) || s.Type == "oneshot" {
			r.note(err) // any other unit was already broken
		}
	}

	return touched
}

// startActiveUnits starts the units that ran before the update and no longer do. It returns
// the invocations to verify, which include those of the touched units.
func (r *reverter) startActiveUnits(ctx context.Context, touched []string) (started []*systemd.Invocation) {
	client := r.systemd()
	verifier := r.update.verifier()

	for _, unit := range r.update.Active {
		s, err := client.State(ctx, unit)
		switch {
		case err != nil:
			// Noted below.
		case !s.Active() || verifier.CrashLooping(s):
			r.note(client.ResetFailed(ctx, unit))
			if s.AutoRestarting() { // a start would wait for RestartSec
				r.note(client.Do(ctx, "stop", unit))
			}

			s, err = verifier.Start(ctx, client, unit)
		case !slices.Contains(touched, unit):
			continue
		}

		if err != nil {
			r.note(fmt.Errorf("start %s: %w", unit, err))
		} else if !s.Skipped() {
			started = append(started, verifier.Track(unit, s))
		}
	}

	return started
}

func (r *reverter) restart(ctx context.Context, unit string) error {
	if strings.HasSuffix(unit, ".socket") {
		service, err := r.systemd().SocketService(ctx, unit)
		if err != nil {
			return err
		}

		if service != "" {
			_, err = r.run.Run(ctx, command.Cmd{Argv: systemd.RestartSocketArgv(unit, service), Timeout: unitTimeout})
			return err
		}
	}

	return r.systemd().Do(ctx, "restart", unit)
}
