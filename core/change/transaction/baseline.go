package transaction

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// A baseline says who could log in before a change.
type baseline struct {
	env  plugin.Env
	tree *host.Tree

	who     access.LoginPolicy
	server  servers
	hadSudo bool
	// checkpoint is nil if nobody could, and no SSH server ran.
	checkpoint *revert.Checkpoint
}

func newBaseline(ctx context.Context, env plugin.Env, tree *host.Tree, who access.LoginPolicy, consulted *host.Draft) *baseline {
	b := &baseline{env: env, tree: tree, who: who}

	b.server = readServers(ctx, env, tree)

	administrators := who.Administrators()
	if len(administrators) == 0 && len(b.server.active) == 0 {
		return b
	}

	b.hadSudo = len(b.server.active) > 0 && b.sudoAgrees(ctx, who)

	b.checkpoint = revert.NewCheckpoint(ctx, tree, administrators, consulted)
	b.checkpoint.Active = b.server.active
	b.checkpoint.Enabled = b.server.enabled

	return b
}

// servers returns the units that served SSH. b may be nil.
func (b *baseline) servers() []string {
	if b == nil {
		return nil
	}

	return b.server.active
}

// check compares the host with the baseline.
func (b *baseline) check(ctx context.Context, sensitive bool) error {
	if b.checkpoint == nil {
		return nil
	}

	// Someone may log in by means that the files do not show. sshd can still check its own configuration.
	if len(b.who.Administrators()) == 0 {
		return b.server.checkBecoming(servers{invalid: readServers(ctx, b.env, b.tree).invalid}, sensitive)
	}

	if err := b.checkFiles(); err != nil || len(b.server.active) == 0 {
		return err
	}

	now, _ := access.Read(access.Source{Files: b.tree.Inspecting(), OnlyLogins: true, Now: b.env.Now()}) // CheckFiles has read it
	if b.hadSudo && !b.sudoAgrees(ctx, now) {
		return &access.LockoutError{Reason: "sudo would let no administrator become root: check its rules with visudo -c"}
	}

	return b.server.checkBecoming(readServers(ctx, b.env, b.tree), sensitive)
}

func (b *baseline) checkFiles() error { return b.who.CheckFiles(host.NewDraft(&b.tree.View)) }

// sudoAgrees asks sudo itself, which knows its syntax best, whether one of the accounts can become root.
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

// recordDifferences makes up for the records that the entry lacks, so that a rollback restores access.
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
