// Package login tests whether the person who runs Keel over SSH can log in again, and become root. It needs neither
// that person's private key nor another machine.
//
// A Tester provides the tests as checks of package regression, so only what worked before a change must work after it.
// Package transaction runs them. They cannot see a firewall outside the host, or whether the person holds a new key.
package login

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/tcpprobe"
)

// A Tester tests the next login of one caller, before and after the changes of one command.
type Tester struct {
	caller session.Caller
	run    command.Runner
	read   func() access.LoginPolicy

	// The following fields describe the host before the changes.
	earlier  access.LoginPolicy
	route    tcpprobe.Route
	routeErr error
	firewall *netstate.Snapshot // nil until the first test of the connection

	// The following fields hold what is known since the last call of Forget.
	policy     func() access.LoginPolicy // calls read at most once
	hadSession map[string]bool           // by user; see testKeys
	answers    map[string]settings       // by the command line of sshd

	// ChangesNetwork is set if the command changes sshd, a firewall or the network. Otherwise it only may do so, through
	// a script or a package.
	ChangesNetwork bool
}

// NewTester returns a Tester for the host on which this process runs. Call it before the first change. The function
// read reads the host's files as they are at the time of the call.
func NewTester(caller session.Caller, run command.Runner, read func() access.LoginPolicy) *Tester {
	t := &Tester{caller: caller, run: access.WithPrivsepDir(run), read: read}
	t.Forget()
	t.earlier = t.policy()
	t.route, t.routeErr = tcpprobe.FindRoute(caller.Client.Addr(), caller.Server.Addr())

	return t
}

// Forget must be called before each change to the host, so that no check relies on the result of an earlier one.
func (t *Tester) Forget() {
	t.policy = sync.OnceValue(t.read)
	t.hadSession = map[string]bool{}
	t.answers = map[string]settings{}
}

// Caller returns the login that is tested.
func (t *Tester) Caller() session.Caller { return t.caller }

// An accountTest tests one step of a login. It returns nil, an error that wraps regression.ErrNoVerdict, or what is
// wrong.
type accountTest func(ctx context.Context, user string, now access.LoginPolicy) error

// AccountChecks returns the checks that sshd accepts the caller's credentials, that PAM and the shell admit the caller,
// and that sudo makes the caller root. They test the files, and so need no restart.
func (t *Tester) AccountChecks() []regression.Check {
	checks := []regression.Check{t.accountCheck("SSH keys", "log in", t.testKeys)}

	// Without a password, that check would only repeat the one of the keys.
	if t.earlier.Accounts[t.caller.User].Usable {
		checks = append(checks, t.PasswordCheck())
	}

	return append(checks, t.accountCheck("SSH session", "log in", t.testSession), t.accountCheck("sudo", "become root", t.testSudo))
}

// PasswordCheck returns the check that sshd asks for the caller's password, or else accepts a key. AccountChecks includes
// it if the caller had a password when the Tester was created.
func (t *Tester) PasswordCheck() regression.Check {
	return t.accountCheck("SSH password", "log in", t.testPasswordOrKeys)
}

func (t *Tester) accountCheck(name, ability string, test accountTest) regression.Check {
	const remedy = "; to hand the host over, run this command as the other administrator"

	run := func(ctx context.Context) error {
		now := t.policy()

		err := test(ctx, t.caller.User, now)
		if err == nil || errors.Is(err, regression.ErrNoVerdict) {
			return err
		}

		if t.hasSuccessor(ctx, now) {
			return nil
		}

		if slices.ContainsFunc(now.Administrators(), func(a access.Account) bool { return a.Name != t.caller.User }) {
			err = fmt.Errorf("%w"+remedy, err)
		}

		return t.lockout(ability, err)
	}

	return t.check(name, ability, run)
}

// hasSuccessor reports whether the command has added an administrator who passes all tests. That is a handover, as when
// the first change to a new server creates an account, and forbids root to log in.
func (t *Tester) hasSuccessor(ctx context.Context, now access.LoginPolicy) bool {
	before := t.earlier.Administrators()

	return slices.ContainsFunc(now.Administrators(), func(a access.Account) bool {
		if a.Name == t.caller.User || slices.ContainsFunc(before, func(b access.Account) bool { return b.Name == a.Name }) {
			return false
		}

		fails := func(test accountTest) bool { return test(ctx, a.Name, now) != nil }

		return !slices.ContainsFunc([]accountTest{t.testPasswordOrKeys, t.testSession, t.testSudo}, fails)
	})
}

func (t *Tester) check(name, ability string, run func(context.Context) error) regression.Check {
	return regression.Check{
		Name:     fmt.Sprintf("%s of %s from %s", name, t.caller.User, t.caller.Client.Addr()),
		Run:      run,
		Redacted: t.lockout(ability, errors.New("the test of the "+name+" fails")),
	}
}

func (t *Tester) lockout(ability string, cause error) error {
	return &access.LockoutError{
		Reason: fmt.Sprintf("you (%s, from %s) could no longer %s: %v", t.caller.User, t.caller.Client.Addr(), ability, cause),
	}
}
