package kataagent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
)

func TestTarget_contract(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	ensured := fx.run(t)
	if ensured.Err != nil {
		t.Fatal(ensured.Err)
	}
	fx.write(t, "other")
	contract.Target(t, contract.Targets{
		New: func(t testing.TB, run command.Runner) []drift.Target {
			return []drift.Target{fx.target(t, &fakeAPI{fixture: fx}, run)}
		},
		Root: filepath.Join(fx.dir, "host"),
		Drifted: func(t testing.TB) (drift.Planner, func()) {
			x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
			return x, func() { fx.run(t) }
		},
		State: func() (record string) {
			_, record = fx.summary(t)
			return record
		},
	})
}

// Whichever kind of request fails, there is exactly one restart, and it is recorded
// first.
func TestTarget_apiServerUnreachable(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*testing.T, fixture)
		away   string
		file   string
	}{
		{"all, new content", source("B"), "all", "A"},
		{"source, new content", source("B"), "source", "A"},
		{"source, gone", noSource, "source", "A"},
		{"patch, new content", source("B"), "patch", "B"},
		{"patch, no source", noSource, "patch", "-"},
		{"patch, no reference", noRef, "patch", "-"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			fx := newFixture(t, t.TempDir())
			source("A")(t, fx)
			fx.run(t)
			fx.restarts(t)
			tt.change(t, fx)
			fx.set(t, func(o *objects) { o.Failing = tt.away })
			for range 2 {
				if res := fx.run(t); res.Err == nil || !strings.Contains(res.Err.Error(), errUnavailable.Error()) {
					t.Errorf("error %v, want %v", res.Err, errUnavailable)
				}
			}
			if file, _ := fx.summary(t); fx.restarts(t) != 0 || file != tt.file {
				t.Errorf("file %s, want %s, and no restart", file, tt.file)
			}
			fx.set(t, func(o *objects) { o.Failing = "" })
			if res := fx.run(t); res.Err != nil || fx.restarts(t) != 1 {
				t.Errorf("afterwards: %v, want one restart", res.Err)
			}
		})
	}
}

func TestTarget_recordsEachBootWithoutRestarting(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	for i, boot := range []string{"first", "second"} {
		x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
		x.bootID = boot
		if res := ensure(t, x); res.Err != nil || fx.restarts(t) != 1-i || x.node.keys[kata.BootAnnotation] != boot {
			t.Errorf("%s boot: %v, Node %v", boot, res.Err, x.node)
		}
	}
}

// A stale watch must not trigger a restart.
func TestTarget_actsOnNoOldNode(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	old := &fakeAPI{fixture: fx}
	before, err := old.node(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	fx.run(t)
	fx.restarts(t)
	old.known = &before
	if res := ensure(t, fx.target(t, old, fx.systemd)); res.Err != nil || res.Changed || fx.restarts(t) != 0 {
		t.Errorf("acted on an old Node: %+v", res)
	}
}

// Concurrent agents on one node restart the service once.
func TestTarget_twoAgents(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	var agents sync.WaitGroup
	for range 4 {
		x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
		agents.Go(func() {
			if res := ensure(t, x); res.Err != nil {
				t.Error(res.Err)
			}
		})
	}
	agents.Wait()
	if n := fx.restarts(t); n != 1 {
		t.Errorf("%d restarts", n)
	}
}

// busyNode simulates concurrent Node updates by the kubelet and by another writer.
type busyNode struct {
	*fakeAPI
	otherWriter func()
}

func (b *busyNode) patch(ctx context.Context, n node, changes map[string]any) (node, error) {
	if n.version == "1" {
		if err := b.change(func(o *objects) { o.Version++ }); err != nil {
			return node{}, err
		}
	}
	if b.otherWriter != nil {
		b.otherWriter()
		b.otherWriter = nil
	}
	return b.fakeAPI.patch(ctx, n, changes)
}

func TestTarget_nodeThatOthersChange(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	if res := ensure(t, fx.target(t, &busyNode{fakeAPI: &fakeAPI{fixture: fx}}, fx.systemd)); res.Err != nil || fx.restarts(t) != 1 {
		t.Errorf("changed by the kubelet: %v", res.Err)
	}
	source("B")(t, fx)
	otherWriter := &busyNode{&fakeAPI{fixture: fx}, func() { noRef(t, fx) }}
	if res := ensure(t, fx.target(t, otherWriter, fx.systemd)); !errors.Is(res.Err, errConflict) || fx.restarts(t) != 0 {
		t.Errorf("the reference goes: %v, want that nothing is restarted", res.Err)
	}
	if res := fx.run(t); res.Err != nil || fx.restarts(t) != 1 {
		t.Errorf("the next run: %v", res.Err)
	}
	if file, record := fx.summary(t); file != "-" || record != "no label" {
		t.Errorf("file %s, record %s", file, record)
	}
}

// A missing directory is created, and nothing is left beside it.
func TestTarget_createsOneName(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	if err := os.Remove(filepath.Dir(fx.path())); err != nil {
		t.Fatal(err)
	}
	source("A")(t, fx)
	if res := fx.run(t); res.Err != nil {
		t.Fatal(res.Err)
	}
	info, err := os.Stat(filepath.Dir(fx.path()))
	if err != nil || info.Mode().Perm() != 0o755 {
		t.Errorf("the missing directory: %v, %v", info, err)
	}
	entries, err := os.ReadDir(filepath.Join(fx.dir, "host", directory))
	if err != nil || len(entries) != 1 {
		t.Errorf("%s has %v, %v", directory, entries, err)
	}
}

// During an outage the agent sends no requests. The client is nil, so one would panic.
func TestCachedAPI_outage(t *testing.T) {
	r := cachedAPI{cachedNode: &node{version: "1"}}
	if n, err := r.node(t.Context(), false); err != nil || n.version != "1" {
		t.Errorf("the watch works: %v, %v", n, err)
	}
	r.watchErr = errUnavailable
	if _, err := r.node(t.Context(), false); !errors.Is(err, errUnavailable) {
		t.Errorf("during an outage: %v", err)
	}
}

// A tear-down does not wait for a service that does not exist.
func TestTarget_releasesAfterMisspeltService(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	misspelt := ref
	misspelt.RestartService = "k0swoker.service"
	fx.deliver(t, misspelt, dropIn("A"))
	if res := fx.run(t); res.Err == nil {
		t.Fatal("a service that does not exist is no error")
	}
	fx.clear(t)
	res := fx.run(t)
	if file, record := fx.summary(t); res.Err != nil || file != "-" || record != "no label" {
		t.Errorf("error %v, file %s, record %q, want that the Node is released", res.Err, file, record)
	}
}

// The reference is removed while the agent records that a stopped service needs no
// restart.
func TestTarget_stoppedServiceAndOtherReference(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	hash := kata.Hash(dropIn("A"))
	both(source("A"), both(manualEdit("A"), recorded(hash, kata.Restarted{Hash: hash, Unit: service, State: kata.Pending}.String())))(t, fx)
	fx.systemd.Change(t, func(s *contract.SystemdState) { s.Units[service].Active = "inactive" })
	otherWriter := &busyNode{&fakeAPI{fixture: fx}, func() { noRef(t, fx) }}
	if res := ensure(t, fx.target(t, otherWriter, fx.systemd)); !errors.Is(res.Err, errConflict) || errors.As(res.Err, new(*drift.Panic)) {
		t.Errorf("%v, want only %v", res.Err, errConflict)
	}
	if res := fx.run(t); res.Err != nil {
		t.Error(res.Err)
	}
	if file, record := fx.summary(t); file != "-" || record != "no label" {
		t.Errorf("file %s, record %s", file, record)
	}
}

// Errors must not suggest remedies that exist only for NodeConfigs.
func TestTarget_advice(t *testing.T) {
	for _, tt := range []struct {
		name   string
		change func(*contract.SystemdState)
		want   string
	}{
		{"masked", func(s *contract.SystemdState) { s.Units[service].Masked = true }, "unmask or stop it, or correct restartService in the KataConfig"},
		{"no systemd", func(d *contract.SystemdState) { d.Chroot = true }, "run the agent in a privileged pod with hostPID"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			fx := newFixture(t, t.TempDir())
			source("A")(t, fx)
			fx.systemd.Change(t, tt.change)
			res := fx.run(t)
			if res.Err == nil || !strings.Contains(res.Err.Error(), tt.want) {
				t.Fatalf("error %v, want %s", res.Err, tt.want)
			}
			for _, foreign := range []string{"from services", "exec mode", "--no-restart"} {
				if strings.Contains(res.Err.Error(), foreign) {
					t.Errorf("advises %q: %v", foreign, res.Err)
				}
			}
		})
	}
}

// Without a stager, as with --once, nothing can accept a slot.
func TestTarget_writesNothingOutsideARollout(t *testing.T) {
	f := newFixture(t, t.TempDir())
	source("A")(t, f)
	f.set(t, func(o *objects) { o.Keys[kata.RolloutAnnotation] = "kata/1" })

	if res := f.run(t); res.Err != nil || res.Changed || f.restarts(t) != 0 {
		t.Errorf("changed=%t, %d restarts, %v", res.Changed, f.restarts(t), res.Err)
	}
}
