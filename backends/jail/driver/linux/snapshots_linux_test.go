package linux_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	volumeA = "local/keel/volumes/a"
	volumeB = "local/keel/volumes/b"
)

// openIn returns a driver that can only be used for datasets and snapshots.
func openIn(t *testing.T, dir string) driver.Driver {
	d, err := linux.New(linux.Options{DataDir: dir, RunDir: t.TempDir()})
	must.NoError(t, err)

	return d
}

func TestSnapshots_contract(t *testing.T) {
	parts.Need(t, "root") // destroying a dataset unmounts it

	contract.Snapshots(t, contract.SnapshotHost{Driver: openIn(t, t.TempDir()), Pool: linux.Pool})
}

func TestSnapshots_withReflinks(t *testing.T) {
	dir := parts.MountXFS(t, 1<<30)
	d := openIn(t, dir)

	contract.Snapshots(t, contract.SnapshotHost{Driver: d, Pool: linux.Pool})

	// Two copies of this would not fit.
	must.NoError(t, d.Datasets.Create(t.Context(), volumeA, 0, nil))
	shell(t, "fallocate -l 500M "+d.Datasets.Path(volumeA)+"/large")

	must.NoError(t, d.Snapshots.Take(t.Context(), "one", []string{volumeA}, driver.TakeOptions{}))
	must.NoError(t, d.Snapshots.Restore(t.Context(), driver.Restoration{Snapshot: "one", Volumes: []string{volumeA}, Keep: "two"}))
}

func TestSnapshots_checkTheSpaceFirst(t *testing.T) {
	parts.Need(t, "root", "mount")

	dir := t.TempDir()
	shell(t, "mount -t tmpfs -o size=300m none "+dir)
	defer shell(t, "umount "+dir)

	d := openIn(t, dir)
	file := d.Datasets.Path(volumeA) + "/file"

	must.NoError(t, d.Datasets.Create(t.Context(), volumeA, 0, nil))
	shell(t, "head -c 18M /dev/zero >"+file)
	must.NoError(t, d.Snapshots.Take(t.Context(), "one", []string{volumeA}, driver.TakeOptions{}))

	disturb := func() error { return errors.New("the jail was disturbed") }

	takeErr := d.Snapshots.Take(t.Context(), "two", []string{volumeA}, driver.TakeOptions{
		Hold: func(context.Context, func([]string) error) error { return disturb() },
	})

	restoreErr := d.Snapshots.Restore(t.Context(), driver.Restoration{
		Snapshot: "one",
		Volumes:  []string{volumeA},
		Keep:     "two",
		Unmount:  func(context.Context) error { return disturb() },
	})

	for _, err := range []error{takeErr, restoreErr} {
		if !errors.Is(err, driver.ErrNoSpace) {
			t.Errorf("got %v, want ErrNoSpace", err)
		}
	}

	if left := shell(t, "cd "+dir+"; ls .tmp; ls snapshots"); left != "one" {
		t.Errorf("left: %s", left)
	}
}

func TestSnapshots_aMountedVolumeIsNotRestored(t *testing.T) {
	parts.Need(t, "root", "mount")

	d := openIn(t, t.TempDir())
	must.NoError(t, d.Datasets.Create(t.Context(), volumeA, 0, nil))
	must.NoError(t, d.Snapshots.Take(t.Context(), "one", []string{volumeA}, driver.TakeOptions{}))

	inside := d.Datasets.Path(volumeA) + "/inside"
	shell(t, "mkdir "+inside+"; mount -t tmpfs none "+inside)
	defer shell(t, "umount "+inside)

	takeErr := d.Snapshots.Take(t.Context(), "two", []string{volumeA}, driver.TakeOptions{PauseLimit: time.Second})

	restoration := driver.Restoration{Snapshot: "one", Volumes: []string{volumeA}, Keep: "two"}
	restoreErr := d.Snapshots.Restore(t.Context(), restoration)

	for _, err := range []error{takeErr, restoreErr} {
		if !errors.Is(err, driver.ErrBusy) {
			t.Errorf("got %v, want ErrBusy", err)
		}
	}
}

// The directories are those that a killed agent leaves after each rename of a restore.
func TestSnapshots_anInterruptedRestoreIsCompleted(t *testing.T) {
	renames := []string{
		"mv volumes+a/fs restoring/kept/volumes+a/fs",
		"mv restoring/kept/volumes+a/incoming volumes+a/fs",
		"mv volumes+b/fs restoring/kept/volumes+b/fs",
		"mv restoring/kept/volumes+b/incoming volumes+b/fs",
	}

	for done := range len(renames) + 1 {
		t.Run(fmt.Sprint("renames=", done), func(t *testing.T) {
			dir := t.TempDir()
			shell(t, "cd "+dir+`
				for v in volumes+a volumes+b; do
					mkdir -p $v/fs restoring/kept/$v/incoming
					echo damaged >$v/fs/file
					echo good >restoring/kept/$v/incoming/file
				done
				`+strings.Join(renames[:done], "\n"))

			d := openIn(t, dir)
			expectUnknown := func(want string) {
				datasets, err := d.Datasets.List(t.Context())
				must.NoError(t, err)

				if datasets[volumeA].Unknown != want || datasets[volumeB].Unknown != want {
					t.Errorf("got %v, want Unknown %q", datasets, want)
				}
			}

			expectUnknown(driver.RestoreUnfinished)
			must.NoError(t, d.Snapshots.Recover(t.Context()))
			expectUnknown("")

			got := shell(t, "cd "+dir+"; cat volumes+?/fs/file snapshots/kept/*/fs/file | xargs")
			if got != "good good damaged damaged" {
				t.Errorf("got %s", got)
			}

			if left, _ := os.ReadDir(dir + "/restoring"); len(left) > 0 {
				t.Errorf("left: %v", left)
			}
		})
	}
}
