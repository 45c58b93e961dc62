package manager_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
)

func limits(percent, bytes int64) driver.Limits {
	return driver.Limits{CPU: percent, Memory: bytes}
}

func at(address string) func(*apijail.Spec) {
	return func(s *apijail.Spec) { s.Network.Address = address }
}

func TestApply_refuses(t *testing.T) {
	tests := []struct {
		name string
		jail *apijail.Jail
		want string
		is   error
	}{
		{"what is invalid", spec("web", func(s *apijail.Spec) { s.Image = "X" }), `spec.image: "X" must be an image reference`, nil},
		{"what cannot change", spec("web", func(s *apijail.Spec) { s.Image = "base/x" }), "spec.image: cannot change", nil},
		{"an address twice", spec("db", at("10.0.60.5/16")), "spec.network.address: 10.0.60.5 is already used by jail web: choose another address", driver.ErrExists},
		{"the gateway of another jail", spec("db", at("10.0.60.1/16")), "spec.network.address: 10.0.60.1 is the gateway of jail job-1d4ae010f045: choose another address", driver.ErrExists},
		{"a gateway that another jail has", spec("db", at("10.0.70.5/25")), "spec.network.address: the gateway 10.0.70.1 is the address of jail wide: choose another network", driver.ErrExists},
		{"a volume of two sizes", spec("db", func(s *apijail.Spec) {
			s.Network.Address = "10.0.60.9/24"
			s.Volumes = []apijail.Volume{{Name: "web-data", MountPath: "/x", Size: "9G"}}
		}), "spec.volumes: volume web-data has size 8G in jail web, and cannot have 9G here: declare the same size", driver.ErrExists},
		{"a shared volume with another in it", spec("db", func(s *apijail.Spec) {
			s.Network.Address = "10.0.60.9/24"
			s.Volumes = []apijail.Volume{{Name: "web-data", MountPath: "/x", Size: "8G"}, {Name: "db-data", MountPath: "/x/y", Size: "8G"}}
		}), "spec.volumes: jail web shares volume web-data, so no other volume may be mounted inside it: choose another mountPath for the inner volume", driver.ErrExists},
		{"to share a volume with another in it", spec("db", func(s *apijail.Spec) {
			s.Network.Address = "10.0.60.9/24"
			s.Volumes = []apijail.Volume{{Name: "wide-data", MountPath: "/x", Size: "8G"}}
		}), "spec.volumes: jail wide shares volume wide-data, so no other volume may be mounted inside it: choose another mountPath for the inner volume", driver.ErrExists},
		{"a name whose interface another jail has", spec("job-8447ff971525", at("10.0.60.50/24")), "the interfaces of jails job-1d4ae010f045 and job-8447ff971525 would have the same name: choose another name", driver.ErrExists},
		{"what is being deleted", spec("old", at("10.0.60.8/24")), "apply jail old: the jail is being deleted", driver.ErrBusy},
	}
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.manager.Record(t.Context(), spec("job-1d4ae010f045", at("10.0.60.51/24")))) // only begins like that of web
	f.do(f.manager.Record(t.Context(), spec("wide", func(s *apijail.Spec) {
		s.Network.Address = "10.0.70.1/16"
		s.Volumes = append(s.Volumes, apijail.Volume{Name: "wide-log", MountPath: "/var/db/log", Size: "1G"})
	})))
	f.do(f.manager.Record(t.Context(), spec("old", at("10.0.60.8/24"))))
	f.do(f.manager.RecordDelete(t.Context(), "old"))
	before := f.read("web.jail.json") + f.read("old.jail.json")
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := f.manager.Record(t.Context(), tt.jail)
			if err == nil || !strings.Contains(err.Error(), tt.want) || tt.is != nil && !errors.Is(err, tt.is) {
				t.Errorf("got %v, want %s", err, tt.want)
			}
		})
	}
	f.equal("records", f.read("web.jail.json")+f.read("old.jail.json"), before)
	f.equal("records", f.records(), []string{"job-1d4ae010f045.jail.json", "old.jail.json", "web.jail.json", "wide.jail.json"})
}

// Clients are not blocked beyond their deadline.
func TestManager_hangingHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New(t.TempDir(), time.Now)
		if err := m.AddImage(t.Context(), pool+"/keel/volumes/old"); err != nil {
			t.Fatal(err)
		}
		m.InjectFaults(func(string, string) memory.Fault { return memory.Fault{Delay: time.Hour} })
		tree, err := host.OpenTree(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tree.Close() }()
		k, err := manager.NewManager(t.Context(), manager.Options{
			Driver: m.Driver(), Store: manager.NewStore(tree), Pool: pool, Now: time.Now, Done: func(drift.Result) {},
		})
		if err != nil {
			t.Fatal(err)
		}
		running, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_ = k.Run(running)
		}()
		contextAware := func(f func(context.Context)) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), jailapi.ResponseTimeout)
			defer cancel()
			began := time.Now()
			f(ctx)
			if took := time.Since(began); took > jailapi.ResponseTimeout {
				t.Errorf("took %v", took)
			}
		}
		contextAware(func(ctx context.Context) {
			_, err := k.Compare(ctx, spec("web", nil), false)
			if err == nil || !strings.Contains(err.Error(), "the host did not list its jails in time: run the following command on the host") {
				t.Errorf("compare: %v", err)
			}
		})
		contextAware(func(ctx context.Context) {
			if err := k.Volumes.Catalog.Delete(ctx, "old"); err == nil || !strings.Contains(err.Error(), "volume old is still being deleted") {
				t.Errorf("delete: %v", err)
			}
		})
		<-time.After(time.Minute)
		contextAware(func(ctx context.Context) {
			if res, err := k.Apply(ctx, spec("web", nil), false); err != nil || !errors.Is(res.Err, context.DeadlineExceeded) {
				t.Errorf("apply: %+v, %v", res, err)
			}
		})
		stop()
		<-ended
	})
}

func TestApply_sharedVolumeOfOneSize(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.up("db", func(s *apijail.Spec) {
		s.Network.Address = "10.0.60.9/24"
		s.Volumes = []apijail.Volume{{Name: "web-data", MountPath: "/x", Size: "8192M"}}
	})
}

// TestManager_run covers the passes, its clock, and calls from outside.
func TestManager_run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New(t.TempDir(), time.Now)
		if err := m.AddImage(t.Context(), "tank/keel/"+image); err != nil {
			t.Fatal(err)
		}
		tree, err := host.OpenTree(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tree.Close() }()
		var runs []error
		k, err := manager.NewManager(t.Context(), manager.Options{
			Driver: m.Driver(), Store: manager.NewStore(tree), Pool: pool, Now: time.Now,
			Done: func(r drift.Result) { runs = append(runs, r.Err) },
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- k.Run(ctx) }()

		res, err := k.Apply(ctx, spec("web", nil), false)
		if err != nil || res.Err != nil || m.Starts("keel-web") != 1 {
			t.Errorf("apply: %+v, %v", res, err)
		}
		if res, err = k.Apply(ctx, spec("web", nil), false); err != nil || res.Err != nil || res.Changed {
			t.Errorf("apply again: %+v, %v", res, err)
		}
		if _, err = k.Apply(ctx, spec("web", func(s *apijail.Spec) { s.Image = "base/x" }), false); err == nil {
			t.Error("an image was changed")
		}
		if err := m.MarkExited(t.Context(), "keel-web", 1); err != nil {
			t.Fatal(err)
		}
		<-time.After(5 * time.Second)
		synctest.Wait()
		if m.Starts("keel-web") != 2 {
			t.Errorf("%d starts after a crash and a pass", m.Starts("keel-web"))
		}
		// It crashes at once, and the backoff of 2 s is respected between two passes.
		if err := m.MarkExited(t.Context(), "keel-web", 1); err != nil {
			t.Fatal(err)
		}
		<-time.After(8 * time.Second)
		synctest.Wait()
		if m.Starts("keel-web") != 3 {
			t.Errorf("%d starts after two crashes", m.Starts("keel-web"))
		}
		// A change resets the backoff.
		if err := m.MarkExited(t.Context(), "keel-web", 1); err != nil {
			t.Fatal(err)
		}
		if res, err = k.Apply(ctx, spec("web", func(s *apijail.Spec) { s.Command = []string{"/fixed"} }), false); err != nil || res.Err != nil || !k.Status()[0].Running {
			t.Errorf("changed: %+v, %v", res, err)
		}
		if res, err = k.Delete(ctx, "web"); err != nil || res.Err != nil {
			t.Errorf("delete: %+v, %v", res, err)
		}
		if _, err = k.Delete(ctx, "web"); !errors.Is(err, driver.ErrNotFound) {
			t.Errorf("delete again: %v", err)
		}
		if res, err = k.Apply(ctx, spec("web", nil), false); err != nil || res.Err != nil {
			t.Errorf("applied again: %+v, %v", res, err)
		}
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("exited with %v", err)
		}
		if len(runs) == 0 {
			t.Error("Done was not called")
		}
		if _, err := k.Apply(t.Context(), spec("web", nil), false); err == nil {
			t.Error("applied without a loop")
		}
	})
}

func TestTarget_contract(t *testing.T) {
	states := map[string]func(*fixture){
		"nothing":  func(*fixture) {},
		"running":  func(f *fixture) { f.pass(0) },
		"crashed":  func(b *fixture) { b.pass(0); b.do(b.machine.MarkExited(t.Context(), "keel-a", 1)) },
		"deleting": func(b *fixture) { b.pass(0); b.do(b.manager.RecordDelete(b.Context(), "a")) },
		"unknown": func(b *fixture) {
			for _, op := range []string{"list jails", "list limits", "list datasets", "list mounts", "list network"} {
				b.machine.Fail(op, "", errors.New("no response"))
			}
		},
	}
	for name, prepare := range states {
		t.Run(name, func(t *testing.T) {
			b := newFixture(t)
			b.do(b.manager.Record(t.Context(), spec("a", nil)))
			b.do(b.manager.Record(t.Context(), spec("b", at("10.0.60.9/24"))))
			prepare(b)
			contract.Target(t, contract.Targets{
				New: func(testing.TB, command.Runner) []drift.Target {
					k, err := manager.NewManager(t.Context(), b.options())
					b.do(err)
					return k.Targets()
				},
				Root:  b.dir,
				State: func() string { return strings.Join(b.machine.Contents(), "\n") },
			})
		})
	}
}

// A jail that another process starts while this one waits for the lock stays unchanged.
func TestTarget_freshUnderTheLock(t *testing.T) {
	f := newFixture(t)
	f.do(f.manager.Record(t.Context(), spec("a", nil)))
	f.pass(0)
	f.do(f.machine.Reboot(t.Context()))
	fresh := func() []drift.Target {
		k, err := manager.NewManager(t.Context(), f.options())
		f.do(err)
		return k.Targets()
	}
	contract.Target(t, contract.Targets{
		New:   func(testing.TB, command.Runner) []drift.Target { return fresh() },
		Root:  f.dir,
		State: func() string { return strings.Join(f.machine.Contents(), "\n") },
		Drifted: func(t testing.TB) (drift.Planner, func()) {
			return fresh()[0].(drift.Planner), func() {
				if r := drift.Ensure(t.Context(), fresh()[0].(drift.Planner), drift.Options{}); r.Err != nil {
					t.Fatal(r.Err)
				}
			}
		},
	})
}

// A query that was cancelled with its run is repeated in the next one, and not treated as
// unknown.
func TestTarget_cancelledIsNotUnknown(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.wrap = func(d *driver.Driver) { d.Jails = contextAware{d.Jails} }
	f.start()
	list := f.manager.Targets()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := list[0].Observe(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("called off: %v", err)
	}
	if res := drift.Check(t.Context(), list[0]); res.Err != nil || !res.Before.InSync() {
		t.Errorf("afterwards: %+v", res)
	}
}
