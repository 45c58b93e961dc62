package transaction

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/login"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// This file puts the next login of the person who runs the command over SSH on a document's probation. The guard only
// knows that the files let some administrator log in from somewhere.

// ofSessions matches the files that a login reads, besides those that the guard evaluates.
var ofSessions = regexp.MustCompile(`^/etc/(pam\.d/|security/|ssh/|nsswitch\.conf|shells|bash\.bashrc|environment|sudo\.conf)` +
	`|/\.(bashrc|ssh(/.*)?|zshenv)$`)

// ofNFTables matches what decides about the rules that nftables.service loads at the next boot.
var ofNFTables = regexp.MustCompile(patternOf(`nftables`, `/etc/nftables`))

// findCaller returns the SSH login from which this process was started, or the zero value.
func (t *Transaction) findCaller() session.Caller {
	if t.Agent || t.env.Root != "/" || !Booted(&t.tree.View) {
		return session.Caller{}
	}

	chain, _ := session.Of(t.tree, os.Getpid()) // after an error, use the parent processes that were readable

	return chain.Caller()
}

// testLogins returns the pass's login.Tester, which it creates for the first caller that it is given.
func (t *Transaction) testLogins(caller session.Caller) *login.Tester {
	policy := func() access.LoginPolicy {
		defer t.guard.forget()
		return t.guard.read(host.NewDraft(&t.tree.View))
	}

	if t.logins == nil {
		t.logins = login.NewTester(caller, t.env.Run, policy)
	}

	return t.logins
}

// holdLogin finds out which steps of the caller's login work, if the effects may break one of them.
func (t *Transaction) holdLogin(ctx context.Context, c *change, effects []drift.Effect) {
	if !t.findsRegressions() || !t.guards(c) || !t.caller().IsValid() {
		return
	}

	files := host.NewDraft(&t.tree.View)

	mayDoAnything := slices.ContainsFunc(effects, func(e drift.Effect) bool { return e.Unknown })
	changesNetwork := affects(ofSSH, c.Document, effects) || affects(ofFirewall, c.Document, effects) || affects(ofNetwork, c.Document, effects)

	changesAccounts := affects(ofSSH, c.Document, effects) || affects(ofSessions, c.Document, effects) ||
		slices.ContainsFunc(effects, func(e drift.Effect) bool {
			_, concernsAccess := t.guard.staging(files, e)
			return concernsAccess
		})

	if !mayDoAnything && !changesNetwork && !changesAccounts && !c.AffectsAccess {
		return
	}

	logins := t.testLogins(t.caller())
	logins.ChangesNetwork = logins.ChangesNetwork || changesNetwork || c.AffectsAccess

	if mayDoAnything || changesAccounts || c.AffectsAccess {
		t.hold(ctx, c, ofLogin(logins.AccountChecks()...)...)
	}

	switch {
	case affects(ofNFTables, c.Document, effects):
		t.hold(ctx, c, ofLogin(logins.BootCheck())...)
	case affects(ofSSH, c.Document, effects):
		t.hold(ctx, c, ofLogin(logins.PortCheck())...)
	}

	if mayDoAnything || changesNetwork || c.AffectsAccess {
		t.hold(ctx, c, connectionCheck(logins))

		if c.firewall == nil {
			c.firewall = new(netstate.Snapshot)
			_ = c.firewall.SaveFirewall(ctx, t.env.Run) // an unreadable part is never restored
		}
	}
}

func ofLogin(checks ...regression.Check) (all []heldCheck) {
	for _, check := range checks {
		all = append(all, heldCheck{ProgramCheck: regression.ProgramCheck{Check: check}, isOfLogin: true})
	}

	return all
}

func connectionCheck(logins *login.Tester) heldCheck {
	check := ofLogin(logins.ConnectionCheck())[0]
	check.needsRestarts = true

	return check
}

// loginChecks returns all checks of a caller's login, so that a later run can repeat those of an earlier one.
func (t *Transaction) loginChecks(caller session.Caller) []heldCheck {
	logins := t.testLogins(caller)
	logins.ChangesNetwork = true

	// The earlier run may have removed the password.
	checks := append(logins.AccountChecks(), logins.PasswordCheck(), logins.BootCheck(), logins.PortCheck())

	return append(ofLogin(checks...), connectionCheck(logins))
}

// recordSideEffects lets the rollback of a change to remote access revert what scripts and packages have done to the
// firewall, the administrators' accounts and their files. Other rollbacks leave those alone, to keep what other
// programs have added meanwhile.
func (t *Transaction) recordSideEffects(ctx context.Context, a attempts) (err error) {
	first := a.current[0]

	if first.firewall != nil {
		first.kernel = first.firewall.Or(cmp.Or(a.kernel(), first.firewall))
	}

	if t.Watchdog != nil && first.kernel != nil {
		err = t.Watchdog.SetKernel(ctx, first.kernel)
	}

	hasCheckpoint := func(c *change) bool { return c.access != nil && c.access.checkpoint != nil }

	if i := slices.IndexFunc(a.current, hasCheckpoint); i >= 0 {
		err = errors.Join(err, a.current[i].access.recordDifferences(ctx, t.writer, host.RecorderFunc(t.record)))
	}

	for _, log := range t.logs() {
		err = errors.Join(err, log.Seal(ctx))
	}

	return err
}
