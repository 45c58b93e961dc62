// Package nodetest is shared by tests of NodeConfigs: a handler, and a host with it
// and a fake systemd.
package nodetest

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
)

// A Fixture is a host with a handler and a systemd for tests.
type Fixture struct {
	Env     plugin.Env
	Handler Setting
	Systemd contract.Systemd
}

// NewFixture returns a host without files on which a.service and b.service run.
func NewFixture(t testing.TB) *Fixture {
	f := &Fixture{Handler: NewSetting(), Systemd: contract.Systemd{Dir: t.TempDir()}}
	f.Systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
	f.Systemd.Add(t, "b.service", contract.SystemdUnit{Type: "simple"})

	f.Env = plugin.Env{
		Root:     t.TempDir(),
		Run:      f.Systemd,
		Handlers: Handlers(f.Handler),
		Log:      Log(t),
		Now:      time.Now,
	}

	return f
}

// Edit modifies /etc/one behind Keel's back.
func (f *Fixture) Edit(t testing.TB, value string) {
	t.Helper()
	file := filepath.Join(f.Env.Root, "etc/one")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(value), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Restarts checks what systemctl has changed since the last call.
func (f *Fixture) Restarts(t testing.TB, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, f.Systemd.Log(t)); diff != "" {
		t.Errorf("systemctl (-want +got):\n%s", diff)
	}
}
