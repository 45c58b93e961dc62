package usedhost

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// The addresses of the two machines.
const (
	HostAddress     = "192.0.2.1"
	ObserverAddress = "192.0.2.254"
)

const (
	// connectTimeout is how long a port that a firewall closes takes to fail.
	connectTimeout = 10 * time.Second
	replyTimeout   = time.Minute
)

// An Observer is another machine on the network of a host.
type Observer struct {
	// Switch is the network. The observer has its address.
	Switch *machine.Switch

	signer ssh.Signer
	relay  *relay
	count  int // numbers messages and rows
}

// Watch connects a host to a new network with an observer.
func Watch(t testing.TB, h *machine.Host) *Observer {
	t.Helper()

	_, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}

	o := &Observer{Switch: machine.NewSwitch(t, ObserverAddress+"/24")}

	o.signer, err = ssh.NewSignerFromKey(private)
	if err != nil {
		t.Fatal(err)
	}

	o.Switch.Attach(t, h, HostAddress+"/24")
	o.relay = startRelay(t, o.Switch)

	return o
}

// Key returns the observer's line for authorized_keys.
func (o *Observer) Key() string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(o.signer.PublicKey()))) + " observer"
}

// With returns the same observer with another key.
func (o *Observer) With(key ssh.Signer) *Observer {
	with := *o
	with.signer = key

	return &with
}

// Dial opens a new TCP connection to a port of the host.
func (o *Observer) Dial(ctx context.Context, port int) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	return o.Switch.DialContext(ctx, "tcp", fmt.Sprintf("%s:%d", HostAddress, port))
}

// A Login is an open SSH connection.
type Login struct{ *ssh.Client }

// Connect logs in with the observer's key. The caller closes the Login.
func (o *Observer) Connect(ctx context.Context, user string) (Login, error) {
	conn, err := o.Dial(ctx, 22)
	if err != nil {
		return Login{}, err
	}

	config := &ssh.ClientConfig{
		User:            user,
		Auth:            []ssh.AuthMethod{ssh.PublicKeys(o.signer)},
		HostKeyCallback: ssh.InsecureIgnoreHostKey(),
	}

	_ = conn.SetDeadline(time.Now().Add(5 * replyTimeout))

	client, channels, requests, err := ssh.NewClientConn(conn, HostAddress, config)
	if err != nil {
		return Login{}, fmt.Errorf("log in as %s: %w", user, err)
	}

	return Login{ssh.NewClient(client, channels, requests)}, nil
}

// Run runs a command, with or without a terminal, and returns its output.
func (l Login) Run(command string, terminal bool) (string, error) {
	session, err := l.NewSession()
	if err != nil {
		return "", err
	}
	defer func() { _ = session.Close() }()

	if terminal {
		if err := session.RequestPty("dumb", 24, 200, nil); err != nil {
			return "", err
		}
	}

	out, err := session.CombinedOutput(command)
	return string(out), err
}

// Run runs a command in a new login.
func (o *Observer) Run(ctx context.Context, user, command string) (string, error) {
	login, err := o.Connect(ctx, user)
	if err != nil {
		return "", err
	}
	defer func() { _ = login.Close() }()

	return login.Run(command, false)
}

// IsRefusal reports whether sshd has rejected the key, or a command has failed. Any other error of Run
// says nothing about the account.
func IsRefusal(err error) bool {
	return errors.As(err, new(*ssh.ExitError)) || strings.Contains(err.Error(), "unable to authenticate")
}

// Administer returns an error unless a user can log in and become root.
func (o *Observer) Administer(ctx context.Context, user string) error {
	out, err := o.Run(ctx, user, `[ "$(id -u)" = 0 ] || sudo -n true`)
	if err != nil {
		return fmt.Errorf("%s cannot become root: %w: %s", user, err, out)
	}

	return nil
}

// WriteRow inserts a row into the database of the overlay MariaDB, and reads it back.
func (o *Observer) WriteRow(ctx context.Context) error {
	o.count++

	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()

	query := fmt.Sprintf("INSERT INTO events VALUES (%d); SELECT MAX(n) FROM events", o.count)
	argv := o.Switch.Argv("chroot", parts.Dir("services-root"), "mariadb", "--no-defaults", "--connect-timeout=10",
		"--skip-ssl", "--host", HostAddress, "--user", "app", "--batch", "--skip-column-names", "--execute", query, "app")

	out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput()
	if err != nil || strings.TrimSpace(string(out)) != fmt.Sprint(o.count) {
		return errors.Join(fmt.Errorf("write a row: %s", out), err)
	}

	return nil
}

// ViewMonit returns an error unless the page of the overlay MonitWeb can be opened.
func (o *Observer) ViewMonit(ctx context.Context) error {
	request, err := http.NewRequestWithContext(
		ctx,
		http.MethodGet,
		"http://operator:hunter2@"+HostAddress+":2812/",
		nil,
	)
	if err != nil {
		return err
	}

	client := http.Client{
		Timeout:   replyTimeout,
		Transport: &http.Transport{DialContext: o.Switch.DialContext, DisableKeepAlives: true},
	}

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("open Monit's page: %s", response.Status)
	}

	return nil
}
