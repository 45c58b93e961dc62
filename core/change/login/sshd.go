package login

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/tcpprobe"
)

// timeout bounds one login, and one run of sudo.
const timeout = 30 * time.Second

var (
	errNoShell = errors.New("the login gets no shell")
	errRefused = errors.New("sshd refuses the login")
)

// logNoise matches the lines of sshd's log that give no cause, and the port, which would make each error look new.
var logNoise = regexp.MustCompile(`(?m)^(Accepted|Postponed|Connection (closed|reset)|Disconnected|Received disconnect).*$| port \d+`)

// An attempt is one login.
type attempt struct {
	user string
	// offer, if set, is offered first, and the login continues only if sshd would accept it.
	offer *offer
	// key opens the session. The options make sshd trust it.
	key     ssh.Signer
	options []string
}

// newAttempt returns a login with a new key, which only the sshd of this attempt trusts. The overrides replace further
// settings of that sshd, and receive the ones that make it trust the key.
func newAttempt(user string, overrides map[string]string) attempt {
	_, private, _ := ed25519.GenerateKey(nil) // cannot fail
	key, _ := ssh.NewSignerFromKey(private)   // cannot fail for this type

	overrides["authorizedkeyscommand"] = "/bin/echo " + string(bytes.TrimSpace(ssh.MarshalAuthorizedKey(key.PublicKey())))
	overrides["authorizedkeyscommanduser"] = "root"

	a := attempt{user: user, key: key}
	for keyword, value := range overrides {
		a.options = append(a.options, "-o", keyword+"="+value)
	}

	return a
}

// nextMethod implements ssh.ClientAuthCallback.
func (a attempt) nextMethod(state *ssh.ClientAuthContext) (ssh.AuthMethod, error) {
	tries := len(state.TriedMethods) + len(state.PartialSuccessMethods) // the first is the method "none"

	switch {
	case a.offer == nil && tries == 1:
		return ssh.PublicKeys(a.key), nil
	case a.offer == nil:
		return nil, errRefused
	case tries == 1:
		return ssh.PublicKeys(a.offer), nil
	case tries == 2 && a.offer.isAccepted:
		return ssh.PublicKeys(a.key), nil
	default:
		return nil, errRefused
	}
}

// connect starts an sshd of its own for one connection with the caller's addresses, logs in, and runs a command. That
// sshd reads the present files and logs to Keel, so neither fail2ban nor the penalties of the real one count a failure.
func (t *Tester) connect(ctx context.Context, now access.LoginPolicy, a attempt) error {
	client, server, err := tcpprobe.Connect(t.caller.Client, t.caller.Server)
	if err != nil {
		return regression.NoVerdict(err)
	}

	sshd := command.Cmd{
		// The first value of a setting wins. With empty passwords, the client's first request would fail in PAM.
		Argv: slices.Concat([]string{access.SSHDProgram, "-i", "-e", "-o", "loglevel=info", "-o", "permitemptypasswords=no"},
			a.options, now.SSHDArguments()),
		Socket:  server,
		Timeout: timeout,
	}

	ended := make(chan error)

	go func() {
		_, err := t.run.Run(ctx, sshd)
		_ = server.Close() // which ends the client's wait

		// A process of the session may outlive a killed sshd, and keep the connection open.
		time.AfterFunc(time.Second, func() { _ = client.Close() })

		ended <- err
	}()

	failure := logIn(client, a)
	_ = client.Close() // which ends sshd
	err = <-ended

	exit, hasExited := errors.AsType[*command.ExitError](err)

	switch {
	case failure == nil:
		return nil
	case errors.As(failure, new(*ssh.AlgorithmNegotiationError)): // the caller's client may know that algorithm
		return regression.NoVerdict(failure)
	case err != nil && !hasExited:
		return regression.NoVerdict(err)
	case errors.Is(failure, errNoShell):
		return failure
	case hasExited && strings.TrimSpace(logNoise.ReplaceAllString(exit.Stderr, "")) != "":
		return command.Diagnosed(err, logNoise.ReplaceAllString(exit.Stderr, ""), "sshd")
	default:
		return errRefused
	}
}

func logIn(conn net.Conn, a attempt) error {
	const proof = "keel-login-test"

	algorithms := ssh.SupportedAlgorithms()

	config := &ssh.ClientConfig{
		Config:          ssh.Config{KeyExchanges: algorithms.KeyExchanges},
		User:            a.user,
		AuthCallback:    a.nextMethod,
		HostKeyCallback: ssh.InsecureIgnoreHostKey(), // the server is a child of this process
	}

	c, channels, requests, err := ssh.NewClientConn(conn, "sshd", config)
	if err != nil {
		return err
	}

	client := ssh.NewClient(c, channels, requests)

	s, err := client.NewSession()
	if err != nil {
		return err
	}

	output := new(tail)
	s.Stdout = output

	if err := s.Run("echo " + proof); !bytes.Contains(output.kept, []byte(proof)) {
		if err != nil && !errors.As(err, new(*ssh.ExitError)) {
			return err
		}

		return errNoShell
	}

	return nil
}

// tail keeps the end of what a login prints, which a login script could make endless.
type tail struct{ kept []byte }

func (w *tail) Write(p []byte) (int, error) {
	const size = 64 << 10

	w.kept = append(w.kept, p...)
	w.kept = w.kept[max(0, len(w.kept)-size):]

	return len(p), nil
}

// settings holds the values of sshd's settings, by their keywords in lower case.
type settings map[string][]string

func (s settings) is(keyword, value string) bool { return slices.Equal(s[keyword], []string{value}) }

// settings asks sshd which settings apply when a user connects from the caller's address.
func (t *Tester) settings(ctx context.Context, now access.LoginPolicy, user string, options ...string) (settings, error) {
	connection := fmt.Sprintf("user=%s,host=%s,addr=%[2]s,laddr=%s,lport=%d",
		user, t.caller.Client.Addr(), t.caller.Server.Addr(), t.caller.Server.Port())

	argv := slices.Concat([]string{access.SSHDProgram, "-T", "-C", connection}, options, now.SSHDArguments())
	question := strings.Join(argv, "\x00")

	if s, isKnown := t.answers[question]; isKnown {
		return s, nil
	}

	out, err := t.run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: timeout})
	if err != nil {
		return nil, err
	}

	s := settings{}
	t.answers[question] = s

	for line := range strings.Lines(string(out)) {
		keyword, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		s[keyword] = append(s[keyword], value)
	}

	return s, nil
}
