package transaction

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// errSudoers marks a syntax error in the rules of sudo. sudo skips such a rule, so whoever depends on it is locked out.
var errSudoers = &access.LockoutError{Reason: "sudo rejects one of its rules"}

// errNoAnswer marks a check of access that has timed out. A login may now hang in the same way.
var errNoAnswer = &access.LockoutError{Reason: "it is unknown whether an administrator can still log in"}

// A baseline records who could log in before a change, and the state of the SSH servers. The guard compares the host
// with it afterwards.
type baseline struct {
	env  plugin.Env
	tree *host.Tree

	who             access.LoginPolicy
	server          servers
	hadSudo         bool
	hadValidSudoers bool
	// checkpoint is nil if no administrator could log in and no SSH server was running.
	checkpoint *revert.Checkpoint
	// timeout is the error of the first query that has timed out, or nil.
	timeout error
}

func newBaseline(ctx context.Context, env plugin.Env, tree *host.Tree, who access.LoginPolicy, consulted *host.Draft) *baseline {
	b := &baseline{env: env, tree: tree, who: who}

	b.env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		out, err := env.Run.Run(ctx, c)
		if b.timeout == nil && errors.Is(err, context.DeadlineExceeded) {
			b.timeout = err
		}

		return out, err
	})

	b.server = readServers(ctx, b.env, tree)

	administrators := who.Administrators()
	if len(administrators) == 0 && len(b.server.active) == 0 {
		return b
	}

	if len(b.server.active) > 0 {
		b.hadSudo = b.sudoAgrees(ctx, who)
		b.hadValidSudoers = b.checkSudoers(ctx, true) == nil
	}

	b.checkpoint = revert.NewCheckpoint(ctx, tree, administrators, consulted)
	b.checkpoint.Active = b.server.active
	b.checkpoint.Enabled = b.server.enabled

	return b
}

// servers returns the SSH server units that were running before the change. The baseline may be nil.
func (b *baseline) servers() []string {
	if b == nil {
		return nil
	}

	return b.server.active
}

// check compares the host with its state before the change, and returns an error if the administrators have lost
// access, or if a query now times out. For a sensitive document, the error omits the output of sshd and visudo.
func (b *baseline) check(ctx context.Context, sensitive bool) error {
	if b.checkpoint == nil {
		return nil
	}

	// A host whose queries hung before must still accept changes, because one of them may be the repair.
	hungBefore := b.timeout != nil

	if err := b.compare(ctx, sensitive); err != nil {
		return err
	}

	if b.timeout != nil && !hungBefore {
		return fmt.Errorf("%w: %w", errNoAnswer, b.timeout)
	}

	return nil
}

// compare returns an error if the files or the answers to its queries show that the administrators have lost access.
func (b *baseline) compare(ctx context.Context, sensitive bool) error {
	if b.hadValidSudoers {
		if err := b.checkSudoers(ctx, sensitive); err != nil {
			return err
		}
	}

	// The files show no administrator, but someone may log in by other means, such as SSH certificates. At least check
	// that sshd accepts its configuration.
	if len(b.who.Administrators()) == 0 {
		return b.server.checkBecoming(servers{invalid: readServers(ctx, b.env, b.tree).invalid}, sensitive)
	}

	if err := b.checkFiles(); err != nil || len(b.server.active) == 0 {
		return err
	}

	// Ignore the error: checkFiles has just read the same files.
	now, _ := access.Read(access.Source{Files: b.tree.Inspecting(), OnlyLogins: true, Now: b.env.Now()})
	if b.hadSudo && !b.sudoAgrees(ctx, now) {
		return &access.LockoutError{Reason: "sudo would let no administrator become root"}
	}

	return b.server.checkBecoming(readServers(ctx, b.env, b.tree), sensitive)
}

func (b *baseline) checkFiles() error { return b.who.CheckFiles(host.NewDraft(&b.tree.View)) }

// checkSudoers returns an error if visudo finds a syntax error in the rules of sudo. A host without visudo passes.
func (b *baseline) checkSudoers(ctx context.Context, sensitive bool) error {
	// Without -f, visudo would also reject every mode but 0440, although sudo accepts others.
	argv := []string{"visudo", "-c", "-f", accounts.SudoersFile(b.tree)}
	_, err := b.env.Run.Run(ctx, command.Cmd{Argv: argv, Query: true})

	switch exit, rejects := errors.AsType[*command.ExitError](err); {
	case !rejects:
		return nil
	case sensitive:
		return errSudoers
	default:
		return fmt.Errorf("%w: %w", errSudoers, command.Diagnosed(err, exit.Stderr, "visudo -c"))
	}
}

// sudoAgrees reports whether at least one administrator can become root. For an account that needs sudo, it asks sudo
// itself, which knows the syntax of its rules best.
func (b *baseline) sudoAgrees(ctx context.Context, who access.LoginPolicy) bool {
	return slices.ContainsFunc(who.Administrators(), func(a access.Account) bool {
		sudo, needed := who.NeedsSudo(a)
		if !needed {
			return true
		}

		argv := []string{sudo, "-n", "-l", "-U", a.Name, "/usr/bin/env"}
		_, err := b.env.Run.Run(ctx, command.Cmd{Argv: argv, Query: true})

		return !errors.As(err, new(*command.ExitError))
	})
}

// recordDifferences lets a rollback restore the administrators' access after a script, for example,
// has changed accounts or login files. It compares the host with the backup in b, and reports to
// the recorder each change that entry does not contain yet.
func (b *baseline) recordDifferences(ctx context.Context, entry *history.Writer, to host.Recorder) error {
	records, err := entry.Records()
	errs := []error{err}

	missing := b.checkpoint.Unrecorded(b.tree, records, b.env.Now())
	if slices.ContainsFunc(records, func(r *host.UndoRecord) bool { return r.File == nil && r.Account == nil }) {
		missing = append(missing, b.checkpoint.ServerCommands(&b.tree.View)...)
	}

	for _, c := range missing {
		errs = append(errs, to.Record(ctx, c))
	}

	return errors.Join(errs...)
}
