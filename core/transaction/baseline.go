package transaction

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// A baseline holds, in memory, what let the administrators log in before a change. A command or a package can
// change any of that without a record.
type baseline struct {
	env  plugin.Env
	tree *host.Tree

	who      access.Host
	server   servers
	hadSudo  bool
	accounts []host.AccountState
	files    []host.Change
	// before and after have visited the files that mattered then.
	before *host.Draft
	after  *host.Draft
}

func newBaseline(ctx context.Context, env plugin.Env, tree *host.Tree, who access.Host, consulted *host.Draft) *baseline {
	b := &baseline{env: env, tree: tree, who: who, before: consulted}

	administrators := who.Administrators()
	if len(administrators) == 0 {
		return b
	}

	b.server = readServers(ctx, env, tree)
	b.hadSudo = len(b.server.active) > 0 && b.sudoAgrees(ctx, administrators)
	places := []string{"/etc/"}

	for _, a := range administrators {
		places = append(places, consulted.Resolve(a.Home, host.Follow)+"/")

		if state, err := (tools.Account{Kind: tools.User, Name: a.Name}).Read(tree); err == nil {
			b.accounts = append(b.accounts, host.AccountState{Kind: tools.User, Name: a.Name, Before: state})
		}
	}

	for _, path := range consulted.Visited() {
		isInPlace := slices.ContainsFunc(places, func(place string) bool { return strings.HasPrefix(path+"/", place) })
		if isInPlace && !tools.IsAccountFile(path) {
			_ = tree.Preserve(ctx, b, host.Replace, path) // what is unreadable gave no access
		}
	}

	return b
}

// Record implements host.Recorder for the files of the baseline.
func (b *baseline) Record(_ context.Context, c host.Change) error {
	const maxCopy = 1 << 20

	if c.File == nil || c.Size > maxCopy {
		return nil
	}

	content, err := readAtMost(c.Old, maxCopy)
	if c.Old != nil {
		c.Old = bytes.NewReader(content)
	}

	b.files = append(b.files, c)

	return err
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
	if len(b.who.Administrators()) == 0 {
		return nil
	}

	if err := b.checkFiles(); err != nil || len(b.server.active) == 0 {
		return err
	}

	now, _ := access.Read(access.Source{Files: b.after, OnlyLogins: true, Now: b.env.Now()}) // CheckFiles has read it
	if b.hadSudo && !b.sudoAgrees(ctx, now.Administrators()) {
		return &access.LockoutError{Reason: "sudo would let no administrator become root: check its rules with visudo -c"}
	}

	return b.server.checkBecoming(readServers(ctx, b.env, b.tree), sensitive)
}

func (b *baseline) checkFiles() error {
	b.after = host.NewDraft(&b.tree.View)
	return b.who.CheckFiles(b.after)
}

// sudoAgrees asks sudo itself, which knows its syntax best, whether one of the accounts can become root.
func (b *baseline) sudoAgrees(ctx context.Context, administrators []access.Account) bool {
	if slices.ContainsFunc(administrators, func(a access.Account) bool { return a.UID == 0 }) {
		return true
	}

	return slices.ContainsFunc(administrators, func(a access.Account) bool {
		argv := []string{access.SudoProgram, "-n", "-l", "-U", a.Name, "/bin/true"}
		_, err := b.env.Run.Run(ctx, command.Cmd{Argv: argv, Query: true})

		return !errors.As(err, new(*command.ExitError))
	})
}

// recordDifferences makes up for the records that the entry lacks, so that a rollback restores access.
func (b *baseline) recordDifferences(ctx context.Context, entry *history.Writer, to host.Recorder) error {
	records, err := entry.Records()
	errs := []error{err}

	missing := slices.Concat(b.changedFiles(records), b.changedAccounts())
	if slices.ContainsFunc(records, func(r *host.UndoRecord) bool { return r.File == nil && r.Account == nil }) {
		missing = append(missing, b.serverCommands()...)
	}

	for _, c := range missing {
		errs = append(errs, to.Record(ctx, c))
	}

	return errors.Join(errs...)
}

// changedFiles returns the changes that records do not explain, in the reverse order of their restoration.
func (b *baseline) changedFiles(records []*host.UndoRecord) (changes []host.Change) {
	all := slices.Clone(b.files)
	known := b.before.Visited()

	for _, path := range b.after.Visited() {
		if isNewInDirectory := b.before.DependsOn(path) && !slices.Contains(known, path); isNewInDirectory {
			absent := &host.FileState{Path: []byte(path), Absent: true}
			all = append(all, host.Change{UndoRecord: host.UndoRecord{File: absent}})
		}
	}

	for _, c := range slices.Backward(all) {
		now, err := b.tree.Fingerprint(c.Path())

		isRecorded := slices.ContainsFunc(records, func(r *host.UndoRecord) bool {
			return r.Path() == c.Path() && (r.After == nil || r.After.Equal(now))
		})

		if err == nil && !now.Is(c.File) && !isRecorded {
			changes = append(changes, c)
		}
	}

	return changes
}

func (b *baseline) changedAccounts() (changes []host.Change) {
	for _, account := range b.accounts {
		now, err := tools.AccountOf(&account).Read(b.tree)
		if err == nil && !maps.Equal(now, account.Before) {
			account.After = now
			changes = append(changes, host.Change{UndoRecord: host.UndoRecord{Account: &account}})
		}
	}

	return changes
}

// serverCommands returns the commands that make the servers read the restored files, and start at the next boot.
func (b *baseline) serverCommands() (changes []host.Change) {
	for _, unit := range b.server.active {
		if strings.HasSuffix(unit, ".service") {
			record := host.UndoRecord{Command: []string{"systemctl", "try-reload-or-restart", "--", unit}, Deferred: true}
			changes = append(changes, host.Change{UndoRecord: record})
		}
	}

	for _, unit := range b.server.enabled {
		for _, verb := range []string{"enable", "unmask"} {
			record := host.UndoRecord{Command: []string{"systemctl", verb, "--", unit}}
			changes = append(changes, host.Change{UndoRecord: record})
		}
	}

	return changes
}
