package transaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// maxPolicyFile is the size limit, in bytes, for a file that decides who can log in.
const maxPolicyFile = 16 << 20

// errForGood says that removing a package would lock the administrators out permanently. A rollback
// might not help, because it can install a package only with apt.
var errForGood = errors.New("the removal of a package cannot be reverted on every host")

// errPossibleLockout says that a plan seems to lock the administrators out, but an earlier script
// or package might give them another way in. Such a plan may start, and is checked again just
// before the risky change.
var errPossibleLockout = errors.New("this change will be refused, unless an earlier command or package provides an " +
	"administrator who can log in")

// A guard prevents lockouts. It ensures that at least one administrator can log in after every single change, so that
// it does not matter when Keel is killed. It checks three times: the plan (foresee), each change before it is made
// (check), and the host afterwards (review).
type guard struct {
	env  plugin.Env
	tree *host.Tree

	// planned is the host with the effects of all plans of a dry run so far.
	planned *host.Draft
	// consulted is the draft through which the login policy was last read, so it knows which files decide who can log
	// in. It is nil if that set of files may have changed.
	consulted *host.Draft
	// before is the baseline from before the first change that may affect access. review resets it to nil.
	before *baseline
	// passed holds the checks that the last review has passed, which the next baseline need not run again.
	passed regression.Baseline
	// unchecked is set after a command has been recorded, until recheck has checked the files again.
	unchecked bool
}

func newGuard(env plugin.Env, tree *host.Tree) *guard {
	return &guard{env: env, tree: tree, planned: host.NewDraft(&tree.View)}
}

func (g *guard) forget() { g.consulted = nil }

// read determines from files who can log in to the host. If the files cannot be evaluated, it
// returns an empty policy, which blocks no change. That lets a change repair broken files.
func (g *guard) read(files *host.Draft) access.LoginPolicy {
	g.consulted = files.Clone()

	h, err := access.Read(access.Source{Files: g.consulted, OnlyLogins: true, Now: g.env.Now()})
	if err != nil {
		return access.LoginPolicy{}
	}

	return h
}

// concerns reports whether a change to the given path may affect who can log in. The path must contain no symlinks.
func (g *guard) concerns(files *host.Draft, path string) bool {
	if g.consulted == nil {
		g.consulted = files.Clone()
		_, _ = access.ReadAdministrators(g.consulted, g.env.Now()) // only the visited paths matter
	}

	return g.consulted.DependsOn(path)
}

// try makes one change in the draft by calling the given function. It returns an error if that change locks the
// administrators out.
func (g *guard) try(files *host.Draft, stage func() error) error {
	before := files.Clone()
	defer g.forget()

	if err := stage(); err != nil {
		return nil // the files are unreadable, so there is no known administrator to protect
	}

	return access.CheckStep(before, files, g.env.Now())
}

// foresee simulates the planned effects in order, and returns an error if any of them would lock
// the administrators out. If dryRun is set, the simulation builds on the effects from earlier
// calls.
func (g *guard) foresee(ctx context.Context, effects []drift.Effect, dryRun bool) error {
	files := g.planned
	if !dryRun {
		files = host.NewDraft(&g.tree.View)
	}

	var commands [][]string
	var intact *host.Draft // a copy of files from before the first effect on access

	defer func() {
		if intact != nil {
			g.forget() // g.consulted describes a draft, and not the real host
		}
	}()

	var possibleLockout error

	for i, e := range effects {
		commands = append(commands, e.Command)

		stage, concernsAccess := g.staging(files, e)
		if !concernsAccess {
			_ = stage() // cannot fail for a file
			continue
		}

		if intact == nil {
			intact = files.Clone()
		}

		followsUnknown := slices.ContainsFunc(effects[:i], func(e drift.Effect) bool { return e.Unknown })

		switch err := g.try(files, stage); {
		case err == nil:
		case e.Package != "":
			g.planned = intact
			return fmt.Errorf("%w (%w)", err, errForGood)
		case followsUnknown:
			possibleLockout = fmt.Errorf("%w: %w", errPossibleLockout, err)
		default:
			g.planned = intact
			return err
		}
	}

	return cmp.Or(g.foreseeServers(ctx, files, commands), possibleLockout)
}

func (g *guard) foreseeServers(ctx context.Context, files *host.Draft, commands [][]string) error {
	if !concernServers(commands) || len(g.read(files).Administrators()) == 0 {
		return nil
	}

	defer g.forget()

	now := readServers(ctx, g.env, g.tree)

	return now.checkBecoming(now.after(commands))
}

// foreseeSyntax has sshd check the syntax of the configuration files that a dry run would write. A
// real run does not need it, because it checks the files after writing them.
func (g *guard) foreseeSyntax(ctx context.Context, effects []drift.Effect, sensitive bool) error {
	var files []string

	for _, e := range effects {
		if mayUpgrade := strings.HasPrefix(e.Subject, "package openssh"); mayUpgrade {
			return nil
		}

		if isServerConfig(e.Path) && !slices.Contains(files, e.Path) && g.concerns(g.planned, e.Path) {
			files = append(files, e.Path)
		}
	}

	for _, file := range files {
		text, _ := g.planned.Read(file, maxPolicyFile) // a removed file is checked as an empty one

		invalid := syntaxError(ctx, g.env, g.tree, file, text)

		switch {
		case invalid == "":
		case len(readServers(ctx, g.env, g.tree).active) == 0, sshdCheck(g.env.Run).Run(ctx) != nil:
			return nil // sshd does not work now either
		case sensitive:
			return errRejected
		default:
			return fmt.Errorf("%w: %s", errRejected, invalid)
		}
	}

	return nil
}

// staging returns a function that simulates a planned change in an in-memory draft of the host's files. It also reports
// whether the change may affect who can log in.
func (g *guard) staging(files *host.Draft, e drift.Effect) (stage func() error, concernsAccess bool) {
	if account, _ := tools.Predict(files, e.Command); account != nil {
		return func() error { return tools.AccountOf(account).Stage(files, account.After) }, true
	}

	e.Path = cmp.Or(access.ProgramOf(files, e.Package), e.Path)
	if e.Path == "" {
		return func() error { return nil }, false
	}

	stage = func() error {
		forecast.Stage(files, e)
		return nil
	}

	return stage, g.concerns(files, forecast.PathOf(files, e))
}

// check is called before each change, and returns an error if the change would lock the administrators out. If the
// change may affect access, check also records who can log in now, so that guard.review can compare afterwards.
func (g *guard) check(ctx context.Context, c host.Change) error {
	files := host.NewDraft(&g.tree.View)
	if c.File != nil && !g.concerns(files, c.Path()) && !isServerFile(c.Path()) {
		return nil
	}

	g.remember(ctx)
	defer g.forget()

	g.unchecked = c.File == nil && c.Account == nil

	switch {
	case c.Account != nil && c.Account.Predicted:
		return g.try(files, func() error { return tools.AccountOf(c.Account).Stage(files, c.Account.After) })
	case c.After != nil:
		return g.try(files, func() error { return stageChange(files, c) })
	default:
		return nil // the outcome is unknown, so review checks it afterwards
	}
}

func stageChange(files *host.Draft, c host.Change) error {
	content, err := readAtMost(c.New, maxPolicyFile)
	files.Stage(c.Path(), *c.After, content)

	return err
}

// readAtMost returns up to limit bytes from the beginning of r, or nil if r is nil.
func readAtMost(r io.ReadSeeker, limit int64) ([]byte, error) {
	if r == nil {
		return nil, nil
	}

	if _, err := r.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}

	return io.ReadAll(io.LimitReader(r, limit))
}

// remember records who can log in now, so that the next call of guard.review can detect a lockout. It does nothing if
// such a record already exists.
func (g *guard) remember(ctx context.Context) {
	if g.before == nil {
		who := g.read(host.NewDraft(&g.tree.View))
		g.before = newBaseline(ctx, g.env, g.tree, who, g.consulted, g.passed)
	}
}

// recheck returns an error if the last command has changed the files so that no administrator can log in.
func (g *guard) recheck() error {
	if g.before == nil || !g.unchecked {
		return nil
	}

	g.unchecked = false

	return g.before.checkFiles()
}

// review checks, after a set of changes, that the administrators can still log in, and resets the
// guard for the next set. It also returns the login state from before the changes, or nil if none
// of them could affect logins.
func (g *guard) review(ctx context.Context, sensitive bool) (before *baseline, err error) {
	before = g.before
	if before == nil {
		return nil, nil
	}

	g.before = nil
	g.passed = nil
	g.forget()

	err = before.check(ctx, sensitive)
	if err == nil {
		g.passed = before.worked
	}

	return before, err
}
