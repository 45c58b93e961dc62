package freebsd

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
)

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

func (p snapshotPool) driver() driver.Driver { return New(p.options(time.Minute)) }

func TestSnapshots_contract(t *testing.T) {
	h := newFakeHost(t)
	contract.Snapshots(t, contract.SnapshotHost{Driver: New(h.options()), Pool: "zroot", Root: h.root})

	if left := h.datasetsWith("zroot/keel/volumes/"); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestRestore_killedAtEveryChange(t *testing.T) {
	p := newUsedPool(t)
	d := p.Driver
	volumes := []string{"zroot/keel/volumes/a", "zroot/keel/volumes/b"}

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
	p.must(d.Snapshots.Take(t.Context(), "both", volumes, driver.TakeOptions{}))

	for commands, killed := 0, true; killed; commands++ {
		write("damaged")

		keep := fmt.Sprint("kept-", commands)
		remaining := commands

		p.fails = func(args string) bool {
			if !strings.HasPrefix(args, "get") && !strings.HasPrefix(args, "list") {
				remaining--
			}

			return remaining < 0
		}

		o := p.options()
		o.Run = p

		err := New(o).Snapshots.Restore(t.Context(), driver.Restoration{Snapshot: "both", Volumes: volumes, Keep: keep})
		if remaining >= 0 {
			p.must(err)
		}

		killed = err != nil
		d = New(p.options())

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
	d := p.driver()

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
