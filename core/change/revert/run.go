package revert

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/wait"
)

// Timeout bounds one recorded command, and one job of systemd.
const Timeout = 90 * time.Second

// ErrUnconfigured is among the errors of Plan.Apply if a package could not be removed after its configuration was. No
// unit has then been restarted.
var ErrUnconfigured = errors.New("its services would run without their configuration")

// ApplyEarly restores only files and accounts, which is possible early in a boot.
func (p *Plan) ApplyEarly(ctx context.Context) {
	p.pass(ctx, func(a *Action) bool { return a.File != nil || a.Account != nil })
}

// Apply performs the actions, and then restarts or reloads the units. units is nil if no init system runs. It returns
// the errors of the units only; each Action has its own Err.
func (p *Plan) Apply(ctx context.Context, units *Units) (errs []error) {
	p.pass(ctx, func(a *Action) bool { return !a.Record.Deferred })

	if units != nil {
		units.stopped = p.started
		units.usesRC, _ = rcd.Installed(&p.Tree.View) // if that is unreadable, systemctl gives the error
		errs = append(errs, units.reload(ctx))
	}

	p.pass(ctx, func(*Action) bool { return true }) // also retries failures

	if p.Mode == KeepLater && slices.ContainsFunc(p.actions, func(a *Action) bool { return a.Err != nil && a.RemovedPackages() != nil }) {
		return append(errs, errors.Join(append(p.Problems(), ErrUnconfigured)...))
	}

	if units != nil {
		errs = append(errs, units.restore(ctx)...)

		// A service may have run as a new user until now.
		p.pass(ctx, func(a *Action) bool { return a.Account != nil })
	}

	return errs
}

// pass attempts the selected actions that are left. After a failure it skips the older records of the same
// file, which a retry would otherwise overwrite with newer content, and those of its directories.
func (p *Plan) pass(ctx context.Context, selected func(*Action) bool) {
	failed := map[string]bool{}

	for _, a := range p.actions {
		if a.finished || !selected(a) || ctx.Err() != nil {
			continue
		}

		// Pruning must still find a package that the rollback cannot remove.
		if a.Record.TracksPackages && p.Mode == Rollback && slices.ContainsFunc(p.actions, (*Action).leavesNewPackage) {
			failed[a.Record.Path()] = true
		}

		if failed[a.Record.Path()] {
			a.Verb = Nothing
			continue
		}

		p.attempt(ctx, a)

		for name := a.Record.Path(); a.Err != nil && name != "" && !failed[name]; name = path.Dir(name) {
			failed[name] = true
		}
	}
}

// attempt decides an action once more, because a command may have changed its object, and makes it.
func (p *Plan) attempt(ctx context.Context, a *Action) {
	p.decide(ctx, a, host.NewDraft(&p.Tree.View))

	r := a.Record
	if a.Err != nil || !a.Acts() {
		return
	}

	defer wait.Announce(ctx, string(a.Verb)+" "+a.Object)()

	switch {
	case a.File != nil:
		a.Err = p.restoreFile(ctx, a)
	case a.Account != nil:
		a.Err = p.restoreAccount(ctx, a)
	case r.IsOfObjects():
		a.Err = p.restoreObjects(ctx, a)
	default:
		a.Err = p.runCommand(ctx, a)
	}

	a.finished = a.Err == nil

	// An account or a package shows by itself that it is restored. A rerun is due after each attempt.
	isComplete := a.finished && !a.Partial && (a.File == nil || a.File.merged == nil)
	if isComplete && groupOf(r) == "" && !r.Rerun {
		_ = r.Log().SetDone(context.WithoutCancel(ctx), true, r) // on a full disk, the next plan may repeat it
	}
}

// recorder returns where the changes of an action are recorded.
func (p *Plan) recorder(a *Action) host.Recorder {
	return host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		if p.Recorder == nil || (p.OnlyOverwritten && !a.Overwrites) {
			return nil
		}

		c.Document = a.Record.Document
		c.Subject = a.Record.Subject
		c.Secret = a.Record.Secret

		if a.File != nil && c.File != nil {
			c.Reversal = a.Record.Reversal
		}

		if err := p.Recorder.Record(ctx, c); !p.OnlyOverwritten {
			return err
		}

		return nil
	})
}

func (p *Plan) restoreFile(ctx context.Context, a *Action) error {
	if a.File.merged != nil {
		err := p.Tree.Preserve(ctx, p.recorder(a), host.Replace, a.Object)
		if err == nil {
			_, err = p.Tree.Own().Put(ctx, a.Object, bytes.NewReader(a.File.merged), host.Attr{Private: true})
		}

		return err
	}

	if err := p.validate(ctx, a); err != nil {
		return err
	}

	if !a.File.merges {
		return a.Record.Log().Restore(ctx, a.Record, p.recorder(a))
	}

	tree := p.Tree.Foreign().WithUndo(ctx, p.recorder(a)).Reverting(a.Record.File.Origin)
	_, err := tree.Put(ctx, a.Object, bytes.NewReader(a.File.WantText), host.Attr{Base: a.File.NowText})

	return err
}

func (p *Plan) restoreAccount(ctx context.Context, a *Action) error {
	a.SearchFiles(ctx, p.Run)

	reversal := a.Account
	change := host.AccountState{Kind: reversal.Kind, Name: reversal.Name, Before: reversal.Now, After: reversal.Want}

	return tools.Record(ctx, p.Tree, p.recorder(a), change, func() error {
		for _, c := range reversal.Commands() {
			if _, err := tools.Native(p.Run, &p.Tree.View).Run(ctx, c); err != nil {
				return err
			}
		}

		return nil
	})
}

func (p *Plan) runCommand(ctx context.Context, a *Action) error {
	r := a.Record

	if err := r.CheckPaths(&p.Tree.View); err != nil {
		return fmt.Errorf("run %s: %w", a.Object, err)
	}

	var back host.UndoRecord

	switch {
	case r.Rerun:
		back = host.UndoRecord{Command: r.Command, Deferred: true, Repeat: true, Rerun: true}
	case r.Redo != nil:
		back = host.UndoRecord{Command: r.Redo, Redo: r.Command, Deferred: !r.Repeat, Repeat: !r.Repeat}
	default:
		back = host.UndoRecord{Irreversible: a.Object}
	}

	back.Paths = r.Paths

	if err := p.recorder(a).Record(ctx, host.Change{UndoRecord: back}); err != nil {
		return err
	}

	err := rcd.Replay(ctx, p.Run, command.Cmd{Argv: r.Command, Timeout: Timeout, Verbose: true})
	if err == nil || (!p.Sensitive && !r.Secret) {
		return err
	}

	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		return fmt.Errorf("run %s: exit status %d", r.Command[0], exit.Code)
	}

	return fmt.Errorf("run %s: it did not start, or did not end in time", r.Command[0])
}

// Problems returns an error for each change that was not undone.
func (p *Plan) Problems() (errs []error) {
	for _, a := range p.Actions() {
		switch {
		case a.Err != nil && a.Verb == Nothing:
			errs = append(errs, fmt.Errorf("restore %s: %w", a.Object, a.Err))
		case a.Err != nil:
			errs = append(errs, a.Err)
		case a.Stays():
			errs = append(errs, fmt.Errorf("kept %s: %s", a.Object, a.Reason))
		case a.Verb == Impossible && a.Reason != "":
			errs = append(errs, fmt.Errorf("cannot be undone: %s: %s", a.Object, a.Reason))
		case a.Verb == Impossible:
			errs = append(errs, errors.New("cannot be undone: "+a.Object))
		}
	}

	return errs
}

// Overwritten returns the objects whose later changes the plan replaces.
func (p *Plan) Overwritten() (objects []string) {
	for _, a := range p.Actions() {
		if a.Overwrites {
			objects = append(objects, a.Object)
		}
	}

	return objects
}
