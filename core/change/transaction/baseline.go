package transaction

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/regression"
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

	who    access.LoginPolicy
	server servers
	worked regression.Baseline
	// checkpoint is nil if no administrator could log in and no SSH server was running.
	checkpoint *revert.Checkpoint
}

// serversCheck is the name of the check that an SSH server runs, and starts at boot.
const serversCheck = "SSH servers"

// newBaseline does not repeat the checks that have passed already.
func newBaseline(
	ctx context.Context, env plugin.Env, tree *host.Tree, who access.LoginPolicy, consulted *host.Draft, passed regression.Baseline,
) *baseline {
	b := &baseline{env: env, tree: tree, who: who, server: readServers(ctx, env, tree), worked: regression.Baseline{}}

	for name, hasPassed := range passed {
		if hasPassed {
			b.worked[name] = true
		}
	}

	administrators := who.Administrators()
	if len(administrators) == 0 && len(b.server.active) == 0 {
		return b
	}

	if len(b.server.active) > 0 {
		b.worked.Take(ctx, syntaxChecks(env.Run, tree)...)
	}

	// If the files show no administrator, someone may log in by other means, such as SSH certificates. Only the syntax
	// is checked then.
	if len(b.server.active) > 0 && len(administrators) > 0 {
		b.worked[serversCheck] = true
		b.worked.Take(ctx, b.sudoCheck(who))
	}

	b.checkpoint = revert.NewCheckpoint(ctx, tree, administrators, consulted)
	b.checkpoint.Active = b.server.active
	b.checkpoint.Enabled = b.server.enabled

	return b
}

// syntaxChecks returns the checks of access that need nothing but their earlier result, so that a later run can repeat
// them.
func syntaxChecks(run command.Runner, tree *host.Tree) []regression.Check {
	return []regression.Check{sudoersCheck(run, tree), sshdCheck(run)}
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

	if broken := b.worked.Compare(ctx, sudoersCheck(b.env.Run, b.tree)); broken != nil {
		return broken.Err(sensitive)
	}

	if err := b.checkFiles(); err != nil || len(b.server.active) == 0 {
		return err
	}

	// Ignore the error: checkFiles has just read the same files.
	now, _ := access.Read(access.Source{Files: b.tree.Inspecting(), OnlyLogins: true, Now: b.env.Now()})

	return b.worked.Compare(ctx, b.sudoCheck(now), sshdCheck(b.env.Run), b.serversCheck()).Err(sensitive)
}

func (b *baseline) checkFiles() error { return b.who.CheckFiles(host.NewDraft(&b.tree.View)) }

func (b *baseline) serversCheck() regression.Check {
	test := func(ctx context.Context) error {
		now := readServers(ctx, b.env, b.tree)
		if now.unknown != nil {
			return regression.NoVerdict(now.unknown)
		}

		return b.server.checkBecoming(now)
	}

	return regression.Check{Name: serversCheck, Run: test, TimedOut: errNoAnswer}
}

// sudoersCheck tests whether visudo accepts the syntax of the rules of sudo.
func sudoersCheck(run command.Runner, tree *host.Tree) regression.Check {
	test := func(ctx context.Context) error {
		// Without -f, visudo would also reject every mode but 0440, although sudo accepts others.
		argv := []string{"visudo", "-c", "-f", accounts.SudoersFile(tree)}
		_, err := run.Run(ctx, command.Cmd{Argv: argv, Query: true})

		return regression.Verdict(err, errSudoers, "visudo -c")
	}

	return regression.Check{Name: "visudo -c", Run: test, Redacted: errSudoers, TimedOut: errNoAnswer}
}

// sudoCheck tests whether at least one administrator can become root. For an account that needs sudo, it asks sudo
// itself, which knows the syntax of its rules best.
func (b *baseline) sudoCheck(who access.LoginPolicy) regression.Check {
	test := func(ctx context.Context) error {
		for _, a := range who.Administrators() {
			sudo, needed := who.NeedsSudo(a)
			if !needed {
				return nil
			}

			argv := []string{sudo, "-n", "-l", "-U", a.Name, "/usr/bin/env"}

			switch _, err := b.env.Run.Run(ctx, command.Cmd{Argv: argv, Query: true}); {
			case err == nil:
				return nil
			case !errors.As(err, new(*command.ExitError)):
				return regression.NoVerdict(err)
			}
		}

		return &access.LockoutError{Reason: "sudo would let no administrator become root"}
	}

	return regression.Check{Name: "sudo -l", Run: test, TimedOut: errNoAnswer}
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
