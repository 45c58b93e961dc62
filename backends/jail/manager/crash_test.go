package manager_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
)

// A crashHost is a host and an agent whose state is in a directory, so that both survive the
// process.
type crashHost struct {
	testing.TB
	dir     string
	machine *memory.Simulator
}

func openCrashHost(t testing.TB, dir string) crashHost {
	t.Helper()
	h := crashHost{TB: t, dir: dir}
	files, err := host.OpenTree(dir)
	h.do(err)
	t.Cleanup(func() { _ = files.Close() })
	h.machine, err = memory.Open(memory.Disk{Files: files, Dir: dir, Pool: pool}, time.Now)
	h.do(err)
	return h
}

func (h crashHost) do(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// run starts an agent that makes one pass and exits.
func (h crashHost) run(ctx context.Context, hook drift.Hook) (res drift.Result) {
	k := h.manager(ctx, hook, &res)
	k.Pass(ctx)
	return res
}

func (h crashHost) manager(ctx context.Context, hook drift.Hook, res *drift.Result) *manager.Manager {
	h.Helper()
	records := filepath.Join(h.dir, "records")
	h.do(os.MkdirAll(records, 0o700))
	tree, err := host.OpenTree(records)
	h.do(err)
	h.Cleanup(func() { _ = tree.Close() })
	k, err := manager.NewManager(ctx, manager.Options{
		Driver: h.machine.Driver(), Store: manager.NewStore(tree), Pool: pool,
		Options: drift.Options{Hook: hook}, Now: time.Now, Done: func(r drift.Result) { *res = r },
	})
	h.do(err)
	return k
}

// made returns a host with a running jail.
func (h crashHost) made(p apijail.RestartPolicy) {
	h.Helper()
	h.recorded(p)
	h.do(h.run(h.Context(), nil).Err)
}

// recorded returns a host on which a jail must still be created.
func (h crashHost) recorded(p apijail.RestartPolicy) {
	h.Helper()
	h.do(h.machine.AddImage(h.Context(), pool+"/keel/"+image))
	k := h.manager(h.Context(), nil, new(drift.Result))
	h.do(k.Record(h.Context(), spec("web", policy(p))))
}

// expectContents checks the host's contents, and that the volume was not replaced.
func (h crashHost) expectContents(want []string, volume int) {
	h.Helper()
	if got := h.machine.Contents(); !slices.Equal(got, want) {
		h.Errorf("host:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if got := h.machine.Serial("tank/keel/volumes/web-data"); volume != 0 && got != volume {
		h.Errorf("the volume is another one: %d, want %d", got, volume)
	}
}

var (
	whole = []string{
		"bridge keel0 [10.0.60.1/24]",
		"dataset tank/keel/base/15.0-web quota=0",
		"dataset tank/keel/jails/web quota=17179869184",
		"dataset tank/keel/volumes/web-data quota=8589934592",
		"jail keel-web alive=true",
		"limits keel-web cpu=150 memory=536870912",
		"link kl4b5e57f6eb2f of keel-web on keel0 address=10.0.60.5/24",
		"mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db",
	}
	emptied = []string{
		"bridge keel0 []",
		"dataset tank/keel/base/15.0-web quota=0",
		"dataset tank/keel/volumes/web-data quota=8589934592",
	}
)

func crashes(t *testing.T, setup func(crashHost), check func(crashHost)) {
	contract.Crash(t, contract.Crashes{
		Setup: func(t testing.TB, dir string) { setup(openCrashHost(t, dir)) },
		Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
			return openCrashHost(t, dir).run(ctx, hook)
		},
		Check: func(t testing.TB, dir string) { check(openCrashHost(t, dir)) },
		Steps: true,
	})
}

// The restart policy would leave the jail alone if it seemed complete.
func TestCrash_provision(t *testing.T) {
	crashes(t, func(h crashHost) { h.recorded(apijail.Never) }, func(s crashHost) {
		s.expectContents(whole, 0)
		if n := s.machine.Starts("keel-web"); n != 1 {
			s.Errorf("started %d times", n)
		}
	})
}

func TestCrash_provisionAfterReboot(t *testing.T) {
	crashes(t, func(h crashHost) {
		h.made(apijail.Never)
		h.do(h.machine.Reboot(h.Context()))
	}, func(s crashHost) {
		s.expectContents(whole, 3)
		if root := s.machine.Serial("tank/keel/jails/web"); root != 2 {
			s.Errorf("the root is another one: %d", root)
		}
	})
}

func TestCrash_restart(t *testing.T) {
	crashes(t, func(h crashHost) {
		h.made(apijail.Always)
		d := h.machine.Driver()
		h.do(h.machine.MarkExited(h.Context(), "keel-web", 1))
		h.do(d.Network.Detach(h.Context(), "kl4b5e57f6eb2f"))
		h.do(d.Jails.RemoveLimits(h.Context(), "keel-web"))
	}, func(s crashHost) {
		s.expectContents(whole, 3)
		if n := s.machine.Starts("keel-web"); n != 2 {
			s.Errorf("started %d times", n)
		}
	})
}

func TestCrash_restartWithoutMount(t *testing.T) {
	crashes(t, func(h crashHost) {
		h.made(apijail.Always)
		h.do(h.machine.MarkExited(h.Context(), "keel-web", 1))
		h.do(h.machine.Driver().Mounts.Unmount(h.Context(), "/tank/keel/jails/web/var/db"))
	}, func(s crashHost) { s.expectContents(whole, 3) })
}

func TestCrash_delete(t *testing.T) {
	crashes(t, func(h crashHost) {
		h.made(apijail.Always)
		k := h.manager(h.Context(), nil, new(drift.Result))
		h.do(k.RecordDelete(h.Context(), "web"))
	}, func(s crashHost) {
		s.expectContents(emptied, 3)
		if _, err := os.Stat(filepath.Join(s.dir, "records", "web.jail.json")); !os.IsNotExist(err) {
			s.Errorf("the record is still there: %v", err)
		}
	})
}
