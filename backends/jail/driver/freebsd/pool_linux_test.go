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
)

// A usedPool is a simulated one with a root, and a volume that was "good" in the snapshot of that name.
type usedPool struct {
	*testing.T
	*fakeHost
	driver.Driver

	ctx      context.Context
	commands int
	output   int               // bytes
	fails    func(string) bool // by the arguments of zfs
}

func newUsedPool(t *testing.T) *usedPool {
	p := &usedPool{T: t, fakeHost: newFakeHost(t), ctx: t.Context()}

	o := p.options()
	o.Run = p
	o.waitTimeout = time.Millisecond
	p.Driver = New(o)

	p.must(p.Datasets.Clone(p.ctx, "zroot/keel/base/x", webRoot, 0))
	p.must(p.Datasets.Create(p.ctx, webVolume, 1<<20, writing("good")))
	p.must(p.take("good"))
	p.must(writing("damaged")(p.root + "/" + webVolume))

	return p
}

func (p *usedPool) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if p.fails != nil && p.fails(strings.Join(c.Argv[1:], " ")) {
		return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: "injected: " + outOfSpace}
	}

	out, err := p.fakeHost.Run(ctx, c)
	p.commands++
	p.output += len(out)

	return out, err
}

func (p *usedPool) Attach(ctx context.Context, c command.Cmd, s command.Streams) (int, error) {
	return attachThrough(ctx, p, c, s)
}

func (p *usedPool) failAt(prefix string) {
	p.fails = func(args string) bool { return strings.HasPrefix(args, prefix) }
}

func writing(text string) func(string) error {
	return func(dir string) error { return os.WriteFile(dir+"/file", []byte(text), 0o600) }
}

func (p *usedPool) must(err error) {
	p.Helper()

	if err != nil {
		p.Fatal(err)
	}
}

func (p *usedPool) refused(err error, want string) {
	p.Helper()

	if err == nil || !strings.Contains(err.Error(), want) {
		p.Fatalf("got %v, want %q", err, want)
	}
}

func (p *usedPool) has(want string) {
	p.Helper()

	if got, err := os.ReadFile(p.root + "/" + webVolume + "/file"); string(got) != want {
		p.Fatalf("the volume has %q (%v), want %q", got, err, want)
	}
}

// state returns why the volume is unknown.
func (p *usedPool) state() error {
	all, err := p.Datasets.List(p.ctx)
	if reason := all[webVolume].Unknown; reason != "" {
		return errors.New(reason)
	}

	return err
}

func (p *usedPool) take(name string) error {
	return p.Snapshots.Take(p.ctx, name, []string{webVolume}, driver.TakeOptions{})
}

func (p *usedPool) restore(name, keep string) error {
	return p.Snapshots.Restore(p.ctx, driver.Restoration{Snapshot: name, Volumes: []string{webVolume}, Keep: keep})
}

func (p *usedPool) mountVolume() error {
	return p.Mounts.Mount(p.ctx, "/"+webVolume, "/"+webRoot, "/data", false)
}

func (p *usedPool) interruptRestore() {
	p.failAt("set refquota=1048576")
	p.refused(p.restore("good", "kept"), "unfinished")
	p.fails = nil
	p.must(writing("mixture")(p.root + "/" + webVolume))
}

func (p *usedPool) staged() (names []string) {
	for name := range p.datasets {
		if isTemporary(name) && !strings.Contains(name, "@") {
			names = append(names, name)
		}
	}

	return names
}

type poolScenarios map[string]func(*usedPool)

func (s poolScenarios) run(t *testing.T) {
	for name, scenario := range s {
		t.Run(name, func(t *testing.T) { scenario(newUsedPool(t)) })
	}
}

func TestPool_usesNoPathThatIsNotItsDataset(t *testing.T) {
	for property, want := range map[string]string{
		"keystatus=unavailable": "zfs load-key",
		"mountpoint=/mnt":       "has the mountpoint /mnt",
		"mounted=yes":           "instead of its dataset",
	} {
		p := newUsedPool(t)
		p.datasets[webVolume].unmounted = true
		p.zfs("set", property, webVolume)

		_, err := p.Serial(p.ctx, webVolume)
		p.refused(err, want)
		p.refused(p.state(), want)
		p.refused(p.mountVolume(), want)
		p.refused(p.restore("good", "kept"), want)
		p.refused(p.Datasets.Mount(p.ctx, webVolume), want)
		p.has("damaged")
	}
}

func TestPool_mounts(t *testing.T) {
	const parent = "zroot/keel/volumes"

	poolScenarios{
		"parents come first": func(p *usedPool) {
			p.datasets[parent].unmounted = true
			p.datasets[webVolume].unmounted = true
			p.fails = func(args string) bool { return args == "mount "+webVolume && p.datasets[parent].unmounted }

			p.must(p.mountVolume())
		},

		"but do not cover a child": func(p *usedPool) {
			p.datasets[parent].unmounted = true
			p.mounts = [][3]string{{webVolume, "/" + webVolume, "zfs"}}

			p.refused(p.Datasets.Create(p.ctx, parent+"/new", 0, nil), "would cover")
		},

		"canmount=off leaves only a directory": func(p *usedPool) {
			p.datasets[webVolume].unmounted = true
			p.zfs("set", "canmount=off", webVolume)

			p.refused(p.mountVolume(), "is not mounted")
		},

		"a new dataset is not filled without its mount": func(p *usedPool) {
			p.noAutomount = true
			p.failAt("mount")

			p.refused(p.Datasets.Create(p.ctx, parent+"/new", 0, func(string) error { return os.ErrInvalid }), "injected")
		},

		"a serial lasts as long as its dataset": func(p *usedPool) {
			first, _ := p.Serial(p.ctx, webVolume)
			other, _ := p.Serial(p.ctx, webRoot)

			p.failAt("get")
			_, err := p.Serial(p.ctx, webVolume)
			p.refused(err, "injected")
			p.fails = nil

			if again, _ := p.Serial(p.ctx, webVolume); again != first || other == first {
				p.Errorf("got %q and %q, and %q for another", first, again, other)
			}
		},
	}.run(t)
}

func TestRestore_refusesBeforeItWrites(t *testing.T) {
	for want, prepare := range map[string]func(*usedPool){
		"is mounted at /zroot/keel/jails": func(p *usedPool) { p.must(p.mountVolume()) },
		"nas:/ is mounted":                func(p *usedPool) { p.mounts = [][3]string{{"nas:/", "/" + webVolume + "/a", "nfs"}} },
		"read-only":                       func(p *usedPool) { p.zfs("set", "readonly=on", webVolume) },
		"does not lead to its snapshot":   func(p *usedPool) { p.datasets[snapshotOf(webVolume, "good")].unmounted = true },
		"contains the dataset":            func(p *usedPool) { p.zfs("create", "-p", webVolume+"/child") },
		"injected":                        func(p *usedPool) { p.failAt("-p") },
	} {
		p := newUsedPool(t)
		prepare(p)

		p.refused(p.restore("good", "kept"), want)
		p.refused(p.Overwrite(p.ctx, "good", []string{webVolume}), want)

		p.zfs("destroy", webVolume+"/child")
		p.must(p.state())
		p.has("damaged")
	}
}

func TestRestore(t *testing.T) {
	poolScenarios{
		"on a full pool it can only overwrite": func(p *usedPool) {
			p.zfs("set", "available=0", "zroot/keel/volumes")
			p.refused(p.restore("good", "kept"), "not enough space")
			p.has("damaged")

			p.must(p.Overwrite(p.ctx, "good", []string{webVolume}))
			p.has("good")
		},

		"nothing is written without a snapshot of what it replaces": func(p *usedPool) {
			p.failAt("snapshot")
			p.refused(p.restore("good", "kept"), "injected")
			p.must(p.state())
			p.has("damaged")
		},

		"an unfinished one is guarded until it is continued": func(p *usedPool) {
			p.interruptRestore()

			p.refused(p.state(), "unfinished")
			p.refused(p.take("mixture"), "unfinished")
			p.refused(p.Snapshots.Destroy(p.ctx, "good", webVolume), "needs snapshot")
			p.refused(p.Snapshots.Destroy(p.ctx, "kept", webVolume), "needs snapshot")

			p.zfs("destroy", snapshotOf(webVolume, "kept"))
			p.must(p.Snapshots.Recover(p.ctx))
			p.must(p.state())
			p.has("good")
		},

		"another replaces one that has lost its snapshot": func(p *usedPool) {
			p.interruptRestore()
			p.zfs("destroy", snapshotOf(webVolume, "good"))
			p.refused(p.Snapshots.Recover(p.ctx), "unfinished")
			p.refused(p.state(), "unfinished")

			p.failAt("snapshot")
			p.refused(p.restore("kept", "mixture"), "injected")
			p.has("damaged")

			if quota := p.datasets[webVolume].quota; quota != "1048576" {
				p.Errorf("the quota is %s", quota)
			}
		},

		"a mark that is not understood stays": func(p *usedPool) {
			p.zfs("set", restoreProperty+"={}", webVolume)

			p.refused(p.Snapshots.Recover(p.ctx), "does not understand")
			p.refused(p.Snapshots.Destroy(p.ctx, "good", webVolume), "does not understand")
			p.refused(p.state(), "unfinished")
		},

		"a volume with a key is listed as encrypted": func(p *usedPool) {
			for root, want := range map[string]bool{"-": false, webVolume: true} {
				p.zfs("set", "encryptionroot="+root, webVolume)

				if all, err := p.Datasets.List(p.ctx); err != nil || all[webVolume].Encrypted != want {
					p.Errorf("%s: got %v, %v", root, all[webVolume], err)
				}
			}
		},

		"an import has the key of its volume, and outlasts a hold": func(p *usedPool) {
			p.zfs("set", "encryptionroot="+webVolume, webVolume)

			p.must(p.Snapshots.Add(p.ctx, "added", webVolume, func(dir string) error {
				p.must(p.Snapshots.Recover(p.ctx))

				files, _ := os.ReadDir(dir)
				if origin := p.datasets[p.staged()[0]].origin; len(files) > 0 || !strings.HasPrefix(origin, webVolume+"@") {
					p.Errorf("it has %v, and the origin %q", files, origin)
				}

				return writing("imported")(dir)
			}))

			p.must(p.restore("added", "kept"))
			p.has("imported")

			p.zfs("snapshot", p.staged()[0]+"@nightly")
			p.zfs("set", "userrefs=1", p.staged()[0]+"@nightly")
			p.must(p.Snapshots.Destroy(p.ctx, "added", webVolume))
			p.refused(p.restore("added", "again"), "not found")

			p.zfs("set", "userrefs=0", p.staged()[0]+"@nightly")
			p.must(p.Snapshots.Recover(p.ctx))

			if left := p.staged(); len(left) > 0 {
				p.Errorf("left: %v", left)
			}
		},

		"an unknown key is not taken for none": func(p *usedPool) {
			p.failAt("get -Hp -o name,property,value " + placement)
			p.refused(p.Snapshots.Add(p.ctx, "added", webVolume, writing("secret")), "injected")
		},
	}.run(t)
}

func TestDestroy_sparesWhatIsTheOperators(t *testing.T) {
	for _, tt := range []struct {
		dataset string
		zfs     string
		want    string
		later   bool
	}{
		{webVolume, "snapshot %@nightly", "is not Keel's", false},
		{"zroot/keel/base/x", "snapshot %@nightly", "is not Keel's", false},
		{webVolume, "set userrefs=1 %@keel:good:web-data", "is held", false},
		{webVolume, "set clones=zroot/mine %@keel:good:web-data", "is a clone", false},
		{webRoot, "create -p %/child", "contains the dataset", false},
		{webRoot, "snapshot %@nightly; set userrefs=1 %@nightly", "is held", true},
		{webRoot, "set busy=yes %", "still in use", true},
		{webRoot, "snapshot %@nightly; set busy=yes %", "still in use", true},
	} {
		p := newUsedPool(t)
		for args := range strings.SplitSeq(strings.ReplaceAll(tt.zfs, "%", tt.dataset), ";") {
			p.zfs(strings.Fields(args)...)
		}

		before := p.contents()
		checkErr := p.Datasets.CanDestroy(p.ctx, tt.dataset)
		err := p.Datasets.Destroy(p.ctx, tt.dataset)
		p.refused(err, tt.want)

		if errors.Is(err, driver.ErrHeld) != tt.later || (checkErr == nil) != tt.later || !slices.Equal(before, p.contents()) {
			t.Errorf("%+v: the check says %v, and the attempt %v", tt, checkErr, err)
		}
	}

	p := newUsedPool(t)
	p.failAt("list")
	p.refused(p.Datasets.Destroy(p.ctx, webVolume), "injected")
}

func TestDestroy_acceptsAnUnmountedDataset(t *testing.T) {
	p := newUsedPool(t)
	p.zfs("unmount", webVolume)

	p.must(p.Datasets.Destroy(p.ctx, webVolume))
}

func TestPool_costIgnoresTheSnapshotsOfOthers(t *testing.T) {
	cost := func(snapshots int) [2]int {
		p := newUsedPool(t)
		p.zfs("create", "-p", "zroot/keel/volumes/other")

		for i := range snapshots / 2 {
			p.datasets[fmt.Sprint("zroot/keel/volumes/other@", i)] = &fakeDataset{}
			p.datasets[fmt.Sprint("zroot/keel/base/x@", i)] = &fakeDataset{}
		}

		p.must(p.Snapshots.Recover(p.ctx))
		p.commands = 0
		p.output = 0

		p.must(p.Datasets.Destroy(p.ctx, webRoot))
		p.must(p.Datasets.Clone(p.ctx, "zroot/keel/base/x", webRoot, 0))
		p.must(errors.Join(p.state(), p.mountVolume(), p.take("one"), p.take("two")))

		return [2]int{p.commands, p.output}
	}

	if alone, beside := cost(0), cost(5000); alone != beside {
		t.Errorf("commands and bytes: %v alone, and %v beside 5,000 snapshots", alone, beside)
	}
}

func TestMountState(t *testing.T) {
	const state = "zroot/keel/state"

	p := newUsedPool(t)
	link := t.TempDir()

	mount := func() error {
		_, err := MountState(p.ctx, p.options(), link)
		return err
	}

	p.must(writing("record")(link))
	p.refused(mount(), "must be stored on the ZFS pool")
	p.must(os.Rename(link+"/file", p.root+"/"+state+"/file"))
	p.must(mount())

	t.Log("another boot environment")
	p.must(os.Remove(link))
	p.must(mount())
	p.must(os.Remove(link + "/file"))

	if info, err := os.Stat(link); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("got %v, %v", info, err)
	}

	p.datasets[state].unmounted = true
	p.zfs("set", "keystatus=unavailable", state)
	p.refused(mount(), "is locked")

	p.zfs("rename", state, "zroot/away")
	p.refused(mount(), "is now missing")

	p.must(errors.Join(os.Remove(link), os.Symlink("/tank/keel/state", link)))
	p.refused(mount(), "correct the agent's --pool")
}

func TestReserveForState(t *testing.T) {
	const state = "zroot/keel/state"

	p := newUsedPool(t)
	p.zfs("create", state)

	for _, tt := range []struct {
		name string
		used int64 // MiB
		want int64
	}{
		{"a new host", 1, 65},
		{"a few logs", 20, 65},
		{"many logs", 500, 564},
	} {
		p.zfs("set", fmt.Sprint("used=", tt.used<<20), state)
		p.must(ReserveForState(p.ctx, p.options()))

		has, err := pool{newSystem(p.options())}.getOne(p.ctx, "reservation", state)
		if got := has.bytes("reservation") >> 20; got != tt.want {
			t.Errorf("%s: %d MiB, %v; want %d", tt.name, got, err, tt.want)
		}
	}
}

func TestPool_tellsItsSnapshotsFromTheOperators(t *testing.T) {
	const replica = webVolume + "-copy"

	p := newUsedPool(t)
	p.zfs("create", replica)
	p.zfs("snapshot", strings.Replace(snapshotOf(webVolume, "good"), webVolume, replica, 1))
	p.zfs("snapshot", webVolume+"@keel-before-upgrade")

	if list, err := p.Snapshots.List(p.ctx); len(list) != 1 || len(list["good"]) != 1 {
		t.Errorf("got %v, %v", list, err)
	}

	p.refused(p.Datasets.Destroy(p.ctx, webVolume), "is not Keel's")
}

func TestJails_areUnknownWhileTheirRecordsAreCovered(t *testing.T) {
	const state = "zroot/keel/state"

	p := newUsedPool(t)
	p.zfs("create", state)

	o := p.options()
	o.Dir = p.root + "/" + state + "/freebsd"

	_, err := New(o).Jails.List(p.ctx)
	p.must(err)

	p.datasets[state].unmounted = true

	_, err = New(o).Jails.List(p.ctx)
	p.refused(err, "unmount what covers it")
}

// The copy of a jail gets a copy of a directory with configuration, which is no dataset.
func TestCopyDirectory_readsADirectoryOfTheHost(t *testing.T) {
	from := t.TempDir()
	to := t.TempDir()

	if err := os.WriteFile(from+"/app.conf", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	if err := New(Options{}).CopyDirectory(t.Context(), from, "/", to, ""); err != nil {
		t.Fatal(err)
	}

	if _, err := os.Stat(to + "/app.conf"); err != nil {
		t.Error(err)
	}
}
