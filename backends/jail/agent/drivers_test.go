package agent

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/supervisor"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// TestRegistry: every driver can be chosen, and its package runs the contract of drivers.
func TestRegistry(t *testing.T) {
	dir := t.TempDir()
	state, err := host.OpenTree(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = state.Close() }()
	runs, err := supervisor.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = runs.Close() }()
	registry := drivers()
	for _, name := range registry.Names() {
		open, err := registry.Lookup(name)
		if err != nil {
			t.Fatal(err)
		}
		d, err := open(driverOptions{Run: command.Exec{}, Root: "/", Pool: "zroot", Runs: runs, State: state, Now: time.Now})
		if err != nil || d.Jails == nil || d.Datasets == nil || d.Mounts == nil || d.Network == nil {
			t.Errorf("%s: got %+v, %v", name, d, err)
		}
		files, err := filepath.Glob("../" + name + "/*_test.go")
		if err != nil {
			t.Fatal(err)
		}
		tested := false
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			tested = tested || bytes.Contains(text, []byte("contract.JailDriver("))
		}
		if !tested {
			t.Errorf("no test in backends/jail/%s calls contract.JailDriver", name)
		}
	}
}
