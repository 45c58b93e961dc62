// Package hosttest provides scratch roots with an administrator, for the tests of changes to a host.
package hosttest

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
)

// Keys is the file with the keys of ops.
const Keys = "/home/ops/.ssh/authorized_keys"

// Signer returns the private key with a number.
func Signer(number int) ssh.Signer {
	seed := fmt.Appendf(nil, "%0*d", ed25519.SeedSize, number)
	signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed)) // the type is supported

	return signer
}

// Key returns its line for authorized_keys, with the newline.
func Key(number int) string { return string(ssh.MarshalAuthorizedKey(Signer(number).PublicKey())) }

// Administered gives a root its only administrator: ops, who has key 1. dana has key 2, but no sudo.
func Administered(t testing.TB, root string) {
	contract.Files(
		"/etc/passwd", "root:x:0:0::/root:/bin/sh\nops:x:1000:1000::/home/ops:/bin/sh\ndana:x:1001:1001::/home/dana:/bin/sh\n",
		"/etc/shadow", "root:*:1::::::\nops:*:1::::::\ndana:$y$hash:1:0:99999:7:::\n",
		"/etc/group", "root:x:0:\nadm:x:4:\nsudo:x:27:ops\nops:x:1000:\ndana:x:1001:\n",
		"/etc/sudoers", "@includedir /etc/sudoers.d\n",
		"/etc/sudoers.d/admins", "%sudo ALL=(ALL) NOPASSWD: ALL\n",
		"/etc/ssh/sshd_config", "Include /etc/ssh/sshd_config.d/*.conf\nUsePAM yes\n",
		"/etc/ssh/sshd_config.d/README", "",
		Keys, Key(1),
		"/home/dana/.ssh/authorized_keys", Key(2),
	)(t, root)
}

// A Fake is a scratch root with an administrator account and a fake systemd. It records other commands instead of
// running them.
type Fake struct {
	T       *testing.T
	Root    string
	Tree    *host.Tree
	Systemd contract.Systemd
	// OnCommand, if set, stands for those other commands.
	OnCommand func(c command.Cmd) ([]byte, error)

	mu  sync.Mutex
	ran []string
}

// New returns a host that is not booted.
func New(t *testing.T) *Fake {
	f := &Fake{T: t, Root: t.TempDir(), Systemd: contract.Systemd{Dir: t.TempDir()}}
	Administered(t, f.Root)
	f.Tree = contract.Open(t, f.Root)

	return f
}

// Boot makes the host look as if systemd ran on it.
func (f *Fake) Boot() { f.Write("/run/systemd/system/.keep", "") }

// Env returns the environment of a command on the host.
func (f *Fake) Env() plugin.Env {
	return plugin.Env{Root: f.Root, Run: f, Now: time.Now, Log: slog.New(slog.DiscardHandler), User: "ops"}
}

// Run implements command.Runner.
func (f *Fake) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if c.Argv[0] == "systemctl" {
		return f.Systemd.Run(ctx, c)
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if !c.Query {
		f.ran = append(f.ran, c.String())
	}

	if f.OnCommand == nil {
		return nil, nil
	}

	return f.OnCommand(c)
}

// Ran returns the other commands that were no queries, separated by semicolons.
func (f *Fake) Ran() string {
	f.mu.Lock()
	defer f.mu.Unlock()

	return strings.Join(f.ran, "; ")
}

// Write changes a file as another program would.
func (f *Fake) Write(name, content string) { contract.Files(name, content)(f.T, f.Root) }

// Replace changes a part of a file in that way.
func (f *Fake) Replace(name, from, to string) {
	f.Write(name, strings.Replace(f.Read(name), from, to, 1))
}

// Read returns "missing" for a file that cannot be read.
func (f *Fake) Read(name string) string {
	content, err := os.ReadFile(f.Root + name)
	if err != nil {
		return "missing"
	}

	return string(content)
}

// Put changes a file as Keel does.
func (f *Fake) Put(to host.Recorder, name, content string) error {
	attr := host.Attr{Fresh: 0o644, Parents: 0o755, Last: host.Follow}
	_, err := f.Tree.WithUndo(f.T.Context(), to).Put(f.T.Context(), name, strings.NewReader(content), attr)

	return err
}

// Expect checks the result of Read.
func (f *Fake) Expect(name, want string) {
	f.T.Helper()

	if got := f.Read(name); got != want {
		f.T.Errorf("%s has %q, want %q", name, got, want)
	}
}

// Must ends the test after an error.
func (f *Fake) Must(err error) {
	f.T.Helper()

	if err != nil {
		f.T.Fatal(err)
	}
}

// ExpectError checks that an error contains a text, or is nil if that is empty.
func (f *Fake) ExpectError(err error, want string) {
	f.T.Helper()

	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		f.T.Errorf("got the error %v, want %q", err, want)
	}
}
