package linux_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// An adoption has the snapshot "one" of project/data, whose file has since changed from old to new.
type adoption struct {
	*testing.T
	driver.Driver

	state   string
	project string
}

func adopt(t *testing.T) adoption {
	parts.Need(t, "root", "mount")

	a := adoption{T: t, state: t.TempDir(), project: t.TempDir()}
	a.Driver = openIn(t, a.state)

	shell(t, "mount -t tmpfs -o size=4m none "+a.project)
	t.Cleanup(func() { shell(t, "umount -R "+a.project) })

	a.sh("mkdir data; echo old >data/file; head -c 2M /dev/urandom >data/large; chown 7 data")
	must.NoError(t, a.Directories.Adopt(t.Context(), volumeA, a.project+"/data"))
	must.NoError(t, a.take("one"))
	a.sh("echo new >data/file; chown 8 data")

	return a
}

func (a adoption) sh(script string) { a.Helper(); shell(a.T, "cd "+a.project+"; "+script) }

func (a adoption) take(name string) error {
	return a.Snapshots.Take(a.Context(), name, []string{volumeA}, driver.TakeOptions{})
}

func (a adoption) restore(name string) error {
	return a.Snapshots.Restore(a.Context(), driver.Restoration{Snapshot: name, Volumes: []string{volumeA}, Keep: "before-" + name})
}

func (a adoption) refused(err error, want string) {
	a.Helper()

	if !strings.Contains(fmt.Sprint(err), want) {
		a.Errorf("got %v, want %s", err, want)
	}
}

func (a adoption) newRoot() string {
	const base, clone = "local/keel/base/empty", "local/keel/jails/web"

	must.NoError(a.T, a.Datasets.Create(a.Context(), base, 0, nil))
	must.NoError(a.T, a.Datasets.Clone(a.Context(), base, clone, 0))
	must.NoError(a.T, a.Datasets.Mount(a.Context(), clone))
	a.Cleanup(func() { a.sh("umount -R " + a.Datasets.Path(clone)) })

	return a.Datasets.Path(clone)
}

func TestDirectories(t *testing.T) {
	for name, test := range map[string]func(adoption){
		"a restore can be undone and the directory outlives its dataset": func(a adoption) {
			must.NoError(a.T, a.restore("one"))
			a.sh("grep old data/file; stat -c %u data | grep 7")

			must.NoError(a.T, a.restore("before-one"))
			must.NoError(a.T, a.Datasets.Destroy(a.Context(), volumeA))
			a.sh("grep new data/file; stat -c %u data | grep 8")
		},
		"a missing directory is not empty and can be restored": func(a adoption) {
			a.sh("rm -r data")
			a.refused(a.take("two"), "not found")

			must.NoError(a.T, a.restore("one"))
			a.sh("grep old data/file")
		},
		"a symlink is not followed": func(a adoption) {
			a.sh("mv data other; ln -s other data")
			a.refused(a.take("two"), "symlinks")
			a.refused(a.restore("one"), "symlinks")
		},
		"a mount in it is not emptied": func(a adoption) {
			a.sh("mkdir other data/inner; mount --bind other data/inner")
			a.refused(a.restore("one"), "would lack the file system")
		},
		"the state directory is refused": func(a adoption) {
			a.refused(a.Directories.Check(a.state+"/any"), "overlaps")
		},
		"nothing is removed unless the restore fits": func(a adoption) {
			a.sh("mv data/large .")
			a.refused(a.restore("one"), "not enough space")
			a.sh("grep new data/file")
		},
		"a jail that mounts its parent prevents a restore": func(a adoption) {
			must.NoError(a.T, a.Mounts.Mount(a.Context(), a.project, a.newRoot(), "/app", false))
			a.refused(a.restore("one"), "stop that jail")
		},
		"an interrupted restore is completed before a jail sees it": func(a adoption) {
			a.sh("mount -o remount,ro .")
			a.refused(a.restore("one"), "read-only")
			a.refused(a.Mounts.Mount(a.Context(), a.project, a.newRoot(), "/app", false), "being restored")

			a.sh("mount -o remount,rw .; rm data/large")
			must.NoError(a.T, a.Snapshots.Recover(a.Context()))
			a.sh("grep old data/file; test -s data/large")
		},
	} {
		t.Run(name, func(t *testing.T) { test(adopt(t)) })
	}
}
