package login

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/command"
)

// maxKeys bounds the keys that are offered for one account. Each takes a connection.
const maxKeys = 16

// An offer is a public key without its private half. A client is asked to sign only after the server has said that it
// would accept the key (RFC 4252, section 7).
type offer struct {
	key        ssh.PublicKey
	isAccepted bool
}

func (o *offer) PublicKey() ssh.PublicKey { return o.key }

func (o *offer) Sign(io.Reader, []byte) (*ssh.Signature, error) {
	o.isAccepted = true
	return nil, errors.New("the private key is not here")
}

// SignWithAlgorithm lets the client offer an RSA key with SHA-2.
func (o *offer) SignWithAlgorithm(random io.Reader, data []byte, _ string) (*ssh.Signature, error) {
	return o.Sign(random, data)
}

// testKeys offers the user's public keys to sshd, and passes if it would accept one. Starting sshd is the main cost of
// all tests, so the same connection goes on to open a session, which usually leaves nothing for testSession to do.
func (t *Tester) testKeys(ctx context.Context, user string, now access.LoginPolicy) error {
	lines := now.ShellKeys(user)
	if len(now.Accounts[user].Keys) == 0 { // sshd may now read a file that depends on the connection
		lines = t.earlier.ShellKeys(user)
	}

	failure := errors.New("the account has no SSH key that opens a shell")

	for _, line := range lines[:min(len(lines), maxKeys)] {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err != nil {
			continue
		}

		a := newAttempt(user, map[string]string{})
		a.offer = &offer{key: key}

		failure = t.connect(ctx, now, a)
		switch {
		case a.offer.isAccepted:
			t.hadSession[user] = failure == nil
			return nil
		case errors.Is(failure, regression.ErrNoVerdict):
			return failure
		}
	}

	if len(lines) > maxKeys || t.trustsUnknownKeys(ctx, user, now) {
		return regression.NoVerdict(failure)
	}

	return failure
}

// trustsUnknownKeys reports whether sshd accepts certificates, or keys that are in no file.
func (t *Tester) trustsUnknownKeys(ctx context.Context, user string, now access.LoginPolicy) bool {
	s, _ := t.settings(ctx, now, user) // without them, the failure stands

	isSet := func(keyword string) bool { return s[keyword] != nil && !s.is(keyword, "none") }
	isAuthority := func(line string) bool { return strings.Contains(line, "cert-authority") }

	return s.is("pubkeyauthentication", "yes") &&
		(isSet("trustedusercakeys") || isSet("authorizedkeyscommand") || slices.ContainsFunc(now.Accounts[user].Keys, isAuthority))
}

// testPasswordOrKeys passes if the user has a password for which sshd asks, or else a key. It tries no password,
// because a failure would count against the account.
func (t *Tester) testPasswordOrKeys(ctx context.Context, user string, now access.LoginPolicy) error {
	account, isLocal := now.Accounts[user]
	if !isLocal {
		return regression.NoVerdict(errors.New("the account is not local"))
	}

	if account.Usable {
		s, err := t.settings(ctx, now, user)
		if err != nil {
			return regression.NoVerdict(err)
		}

		asks := s.is("passwordauthentication", "yes") || (s.is("kbdinteractiveauthentication", "yes") && s.is("usepam", "yes"))
		isEnough := !s.is("authenticationmethods", "publickey") && (account.UID != 0 || s.is("permitrootlogin", "yes"))

		if asks && isEnough {
			return nil
		}
	}

	return t.testKeys(ctx, user, now)
}

// testSession makes a whole login, through PAM and the shell, with a key that only one sshd process trusts.
func (t *Tester) testSession(ctx context.Context, user string, now access.LoginPolicy) error {
	if t.hadSession[user] {
		return nil
	}

	// testKeys tests the settings that these replace.
	overrides := map[string]string{
		"authenticationmethods":    "publickey",
		"pubkeyauthentication":     "yes",
		"pubkeyacceptedalgorithms": "ssh-ed25519",
	}

	a := newAttempt(user, overrides)

	failure := t.connect(ctx, now, a)
	if failure == nil || errors.Is(failure, regression.ErrNoVerdict) {
		return failure
	}

	s, err := t.settings(ctx, now, user, a.options...)

	for keyword, value := range overrides {
		if err == nil && !s.is(keyword, value) { // a Match block wins over the command line
			return regression.NoVerdict(failure)
		}
	}

	return failure
}

// testSudo passes if the user is root, or if sudo lets the user run any command.
func (t *Tester) testSudo(ctx context.Context, user string, now access.LoginPolicy) error {
	account, isLocal := now.Accounts[user]
	if isLocal && account.UID == 0 {
		return nil
	}

	sudo := func(rejected string, argv ...string) error {
		_, err := t.run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: timeout})
		return regression.Verdict(err, errors.New(rejected), "sudo -n")
	}

	// env runs any other command, so a rule for it amounts to one for all.
	if isLocal && !account.Usable {
		return sudo("sudo refuses this account, which has no password", "setpriv", "--reuid", strconv.Itoa(account.UID),
			"--regid", strconv.Itoa(account.GID), "--init-groups", "sudo", "-n", "-k", "/usr/bin/env", "true")
	}

	if err := sudo("sudo refuses", "sudo", "-n", "-l", "-U", user, "/usr/bin/env"); err != nil {
		return err
	}

	// Some versions of sudo start PAM's authentication in spite of -n, and pam_faillock would count that against a user
	// with a password. root needs none, and still passes the rest of PAM.
	return sudo("sudo fails", "sudo", "-n", "true")
}
