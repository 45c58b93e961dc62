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
	"github.com/tlspu/keel/test/contract"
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
	h := &Fake{T: t, Root: t.TempDir(), Systemd: contract.Systemd{Dir: t.TempDir()}}
	Administered(t, h.Root)
	h.Tree = contract.Open(t, h.Root)

	return h
}

// Boot makes the host look as if systemd ran on it.
func (h *Fake) Boot() { h.Write("/run/systemd/system/.keep", "") }

// Env returns the environment of a command on the host.
func (h *Fake) Env() plugin.Env {
	return plugin.Env{Root: h.Root, Run: h, Now: time.Now, Log: slog.New(slog.DiscardHandler), User: "ops"}
}

// Run implements command.Runner.
func (h *Fake) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if c.Argv[0] == "systemctl" {
		return h.Systemd.Run(ctx, c)
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	if !c.Query {
		h.ran = append(h.ran, c.String())
	}

	if h.OnCommand == nil {
		return nil, nil
	}

	return h.OnCommand(c)
}

// Ran returns the other commands that were no queries, separated by semicolons.
func (h *Fake) Ran() string {
	h.mu.Lock()
	defer h.mu.Unlock()

	return strings.Join(h.ran, "; ")
}

// Write changes a file as another program would.
func (h *Fake) Write(name, content string) { contract.Files(name, content)(h.T, h.Root) }

// Replace changes a part of a file in that way.
func (h *Fake) Replace(name, from, to string) {
	h.Write(name, strings.Replace(h.Read(name), from, to, 1))
}

// Read returns "missing" for a file that cannot be read.
func (h *Fake) Read(name string) string {
	content, err := os.ReadFile(h.Root + name)
	if err != nil {
		return "missing"
	}

	return string(content)
}

// Put changes a file as Keel does.
func (h *Fake) Put(to host.Recorder, name, content string) error {
	attr := host.Attr{Fresh: 0o644, Parents: 0o755, Last: host.Follow}
	_, err := h.Tree.WithUndo(h.T.Context(), to).Put(h.T.Context(), name, strings.NewReader(content), attr)

	return err
}

// Expect checks the result of Read.
func (h *Fake) Expect(name, want string) {
	h.T.Helper()

	if got := h.Read(name); got != want {
		h.T.Errorf("%s has %q, want %q", name, got, want)
	}
}

// Must ends the test after an error.
func (h *Fake) Must(err error) {
	h.T.Helper()

	if err != nil {
		h.T.Fatal(err)
	}
}

// ExpectError checks that an error contains a text, or is nil if that is empty.
func (h *Fake) ExpectError(err error, want string) {
	h.T.Helper()

	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		h.T.Errorf("got the error %v, want %q", err, want)
	}
}
