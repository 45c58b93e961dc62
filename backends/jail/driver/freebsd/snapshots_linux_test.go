package freebsd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/contract"
)

// A mortalHost runs a limited number of commands that change something, like an agent that is then killed.
type mortalHost struct {
	zfsHost

	remaining int
}

func (h *mortalHost) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if !c.Query {
		h.remaining--
	}

	if h.remaining < 0 {
		return nil, errKilled
	}

	return h.zfsHost.Run(ctx, c)
}

// A snapshotPool is a real pool with Keel's dataset.
type snapshotPool struct {
	*testing.T
	zfsHost

	root string
}

func newSnapshotPool(t *testing.T) snapshotPool {
	z := newPool(t)

	p := snapshotPool{T: t, zfsHost: z, root: "/proc/" + z.pid + "/root"}
	p.zfs("create tank/keel")

	return p
}

func (p snapshotPool) must(err error) {
	p.Helper()

	if err != nil {
		p.Fatal(err)
	}
}

func (p snapshotPool) zfs(args string) string {
	p.Helper()

	out, err := p.zfsHost.Run(p.Context(), command.Cmd{Argv: append([]string{zfsPath}, strings.Fields(args)...)})
	p.must(err)

	return strings.TrimSpace(string(out))
}

func (p snapshotPool) driver(run Runner) driver.Driver {
	return New(Options{Run: run, Root: p.root, Pool: "tank", waitTimeout: time.Minute})
}

func TestSnapshots_onARealPool(t *testing.T) {
	t.Parallel()

	p := newSnapshotPool(t)
	contract.Snapshots(t, contract.SnapshotHost{Driver: p.driver(p.zfsHost), Pool: "tank", Root: p.root})

	const parents = "tank tank/keel tank/keel/history tank/keel/restoring tank/keel/staging tank/keel/volumes"
	if left := strings.Fields(p.zfs("get -H -r -o name type tank")); !slices.Equal(left, strings.Fields(parents)) {
		t.Errorf("left: %v", left)
	}
}

func TestSnapshots_keepWhatTheOperatorHasAdded(t *testing.T) {
	t.Parallel()

	const volume = "tank/keel/volumes/data"

	p := newSnapshotPool(t)
	d := p.driver(p.zfsHost)
	restoration := driver.Restoration{Snapshot: "one", Volumes: []string{volume}, Keep: "kept"}

	p.must(d.Datasets.Create(t.Context(), volume, 0, nil))
	p.must(d.Snapshots.Take(t.Context(), "one", restoration.Volumes, driver.TakeOptions{}))

	p.zfs("create -o mountpoint=none " + volume + "/child")

	if err := d.Snapshots.Restore(t.Context(), restoration); !errors.Is(err, driver.ErrBusy) {
		t.Errorf("with a dataset in the volume: got %v, want ErrBusy", err)
	}

	p.zfs("destroy " + volume + "/child")
	p.zfs("set recordsize=8k " + volume)
	p.zfs("snapshot " + volume + "@nightly")

	p.must(d.Snapshots.Restore(t.Context(), restoration))
	p.must(d.Snapshots.Destroy(t.Context(), "kept", volume))

	if size := p.zfs("get -Hp -o value recordsize " + volume); size != "8192" {
		t.Errorf("the recordsize is %s", size)
	}

	p.zfs("get type tank/keel/history/data.kept@nightly")
}

// The agent is killed before every fifth command of a restore, and with KEEL_SOAK=1 before each.
func TestSoakKilledRestore(t *testing.T) {
	t.Parallel()

	stride := 5
	if os.Getenv("KEEL_SOAK") != "" {
		stride = 1
	}

	p := newSnapshotPool(t)
	d := p.driver(p.zfsHost)
	volumes := []string{"tank/keel/volumes/a", "tank/keel/volumes/b"}

	write := func(text string) {
		for _, volume := range volumes {
			p.must(d.Datasets.Create(t.Context(), volume, 0, nil))
			p.must(os.WriteFile(p.root+"/"+volume+"/file", []byte(text), 0o600))
		}
	}

	read := func(dir string) string {
		data, err := os.ReadFile(dir + "/file")
		p.must(err)

		return string(data)
	}

	write("good")
	p.must(d.Snapshots.Take(t.Context(), "good", volumes, driver.TakeOptions{}))

	for commands, killed := 0, true; killed; commands += stride {
		write("damaged")

		keep := fmt.Sprint("kept-", commands)
		mortal := p.driver(&mortalHost{zfsHost: p.zfsHost, remaining: commands})

		err := mortal.Snapshots.Restore(t.Context(), driver.Restoration{Snapshot: "good", Volumes: volumes, Keep: keep})
		if !errors.Is(err, errKilled) {
			p.must(err)
		}

		killed = err != nil
		d = p.driver(p.zfsHost)

		before, err := d.Datasets.List(t.Context())
		p.must(err)

		// What a jail could see before the recovery must not be replaced by it.
		visible := map[string]string{}
		for _, volume := range volumes {
			if before[volume].Unknown == "" {
				p.must(d.Datasets.Mount(t.Context(), volume))
				visible[volume] = read(p.root + "/" + volume)
			}
		}

		p.must(d.Snapshots.Recover(t.Context()))

		first := read(p.root + "/" + volumes[0])
		for _, volume := range volumes {
			got := read(p.root + "/" + volume)
			if seen, ok := visible[volume]; got != first || (ok && got != seen) {
				t.Fatalf("after %d commands, %s is %s and was %q, and the first is %s", commands, volume, got, seen, first)
			}
		}

		if first == "damaged" {
			continue
		}

		p.must(d.Snapshots.Read(t.Context(), keep, volumes[1], func(dir string) error {
			if got := read(dir); got != "damaged" {
				t.Errorf("after %d commands, %s has %s", commands, keep, got)
			}

			return nil
		}))
	}
}

func TestSnapshots_doNotCountAgainstTheSize(t *testing.T) {
	t.Parallel()

	const volume = "tank/keel/volumes/data"

	p := newSnapshotPool(t)
	d := p.driver(p.zfsHost)

	expect := func(limits string) {
		t.Helper()

		if got := strings.Fields(p.zfs("get -H -o value quota,refquota " + volume)); strings.Join(got, " ") != limits {
			t.Errorf("the quota and the refquota are %v, want %s", got, limits)
		}
	}

	p.zfs("create -p " + volume)
	p.must(d.Datasets.SetQuota(t.Context(), volume, 16<<20))
	p.must(d.Snapshots.Take(t.Context(), "one", []string{volume}, driver.TakeOptions{}))
	expect("none 16M")

	p.zfs("set quota=48M " + volume)
	p.must(d.Datasets.SetQuota(t.Context(), volume, 32<<20))
	p.must(d.Snapshots.Take(t.Context(), "two", []string{volume}, driver.TakeOptions{}))
	expect("48M 32M")

	if all, err := d.Datasets.List(t.Context()); err != nil || all[volume].Quota != 32<<20 {
		t.Errorf("listed as %+v: %v", all[volume], err)
	}
}
