package agent

import (
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/supervisor"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// TestRegistry: every driver can be chosen.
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
	}
}
