package freebsd

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// A counted runner counts commands.
type counted struct {
	*fakeHost
	n atomic.Int64
}

func (c *counted) Run(ctx context.Context, cmd command.Cmd) ([]byte, error) {
	c.n.Add(1)
	return c.fakeHost.Run(ctx, cmd)
}

// unseeded creates empty volumes, because the Manager cannot read the fake host's images.
type unseeded struct{ driver.Datasets }

func (u unseeded) Create(ctx context.Context, name string, quota int64, _ func(string) error) error {
	return u.Datasets.Create(ctx, name, quota, nil)
}

// keep runs an agent's Manager until stop is called.
func keep(t *testing.T, d driver.Driver, store *host.Tree) (k *manager.Manager, stop func()) {
	t.Helper()
	d.Datasets = unseeded{d.Datasets}
	k, err := manager.NewManager(t.Context(), manager.Options{
		Driver: d, Store: manager.NewStore(store), Pool: "zroot", Node: "a", Now: time.Now, Done: func(drift.Result) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- k.Run(ctx) }()
	return k, func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the Manager stopped: %v", err)
		}
	}
}

// A jail is applied, crashes, is restarted, survives its agent, and is deleted, on a simulated
// host.
func TestManager_jailLifecycle(t *testing.T) {
	h := newFakeHost(t)
	run := &counted{fakeHost: h}
	o := h.options()
	o.Run = run
	d := New(o)
	store, err := host.OpenTree(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	base := h.root + "/zroot/keel/base/x"
	if err := errors.Join(os.MkdirAll(base+"/usr/home", 0o755), os.Symlink("usr/home", base+"/home")); err != nil {
		t.Fatal(err)
	}
	web := &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind, Metadata: apijail.Metadata{Name: "web"}, Spec: apijail.Spec{
		Image: "base/x", Command: []string{"/bin/sleep", "1000"}, RestartPolicy: apijail.Always,
		Network:   apijail.Network{VNET: new(true), Bridge: "keel0", Address: "10.0.60.5/24"},
		Resources: apijail.Resources{CPU: "2", Memory: "1G"},
		Volumes: []apijail.Volume{
			{Name: "web-data", MountPath: "/var/db", Size: "512M"},
			{Name: "web-home", MountPath: "/home/www", Size: "512M"},
		},
	}}
	// until waits for another process in the jail, or for none.
	until := func(what string, is func(driver.Running, bool) bool) driver.Running {
		t.Helper()
		late, poll := time.NewTimer(time.Minute), time.NewTicker(20*time.Millisecond)
		defer late.Stop()
		defer poll.Stop()
		for {
			list, err := d.Jails.List(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if j, there := list["keel-web"]; is(j, there) {
				return j
			}
			select {
			case <-poll.C:
			case <-late.C:
				t.Fatalf("after a minute the jail is not %s: %+v", what, list)
			}
		}
	}

	k, stop := keep(t, d, store)
	apply := func() drift.Result {
		t.Helper()
		res, err := k.Apply(t.Context(), web, false)
		if err = errors.Join(err, res.Err); err != nil {
			t.Fatal(err)
		}
		return res
	}
	if !apply().Changed {
		t.Error("nothing was changed")
	}
	made := h.contents()
	before := run.n.Load()
	if apply().Changed {
		t.Error("a second apply changed something")
	}
	if n := run.n.Load() - before; n > 19 { // of which seven for pf, two for the bridge, and two that look into the jail
		t.Errorf("a run without changes needs %d commands", n)
	}
	first := until("running", func(j driver.Running, _ bool) bool { return j.Alive })
	if err := syscall.Kill(first.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	second := until("restarted", func(j driver.Running, _ bool) bool { return j.Alive && j.PID != first.PID })
	if diff := cmp.Diff(made, h.contents()); diff != "" {
		t.Errorf("a restart changed (-before +after):\n%s", diff)
	}
	stop()
	k, stop = keep(t, d, store)
	defer stop()
	apply()
	if now := until("running", func(j driver.Running, _ bool) bool { return j.Alive }); now.PID != second.PID {
		t.Errorf("a new agent restarted process %d", second.PID)
	}
	if _, err := k.Delete(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}
	until("deleted", func(_ driver.Running, there bool) bool { return !there && len(k.Status()) == 0 })
	left := slices.DeleteFunc(h.contents(), func(line string) bool {
		return !strings.Contains(line, "web") && !strings.HasPrefix(line, "rules") && !strings.HasPrefix(line, "mounts")
	})
	if diff := cmp.Diff([]string{
		"dataset zroot/keel/volumes/web-data 536870912 from -", "dataset zroot/keel/volumes/web-home 536870912 from -", "mounts []", "rules []",
	}, left); diff != "" {
		t.Errorf("left after the deletion (-want +got):\n%s", diff)
	}
	if runs, err := os.ReadDir(h.own + "/runs"); err != nil || len(runs) != 1 || runs[0].Name() != "layout.json" {
		t.Errorf("left of its command: %v, %v", runs, err)
	}
}
