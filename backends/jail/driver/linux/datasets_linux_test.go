package linux

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/statetest"
)

// systemWith returns a system whose data directory a script has filled.
func systemWith(t *testing.T, script string) *system {
	t.Helper()

	s := &system{Options: Options{DataDir: t.TempDir(), RunDir: t.TempDir()}}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = s.DataDir

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	return s
}

func TestCanDestroy_keepsWhatAnUnknownDatasetMayNeed(t *testing.T) {
	d := datasets{systemWith(t, "mkdir jails+a; echo '"+statetest.Newer+"' >jails+a/meta.json")}

	for name, want := range map[string]error{"jails/a": driver.ErrBusy, "base/a": driver.ErrBusy, "oci/a": driver.ErrBusy, "volumes/a": nil} {
		if err := d.CanDestroy(t.Context(), namePrefix+name); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
}

func TestSetQuota_forgetsNoOrigin(t *testing.T) {
	d := datasets{systemWith(t, "mkdir -p jails+a/upper volumes+a; echo { | tee jails+a/meta.json volumes+a/meta.json")}

	for name, want := range map[string]bool{"jails/a": false, "volumes/a": true} {
		if err := d.SetQuota(t.Context(), namePrefix+name, 1); (err == nil) != want {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestDirectories_neitherHoldNorLieInTheState(t *testing.T) {
	d := directories{&system{Options: Options{DataDir: "/missing/keel"}}}

	for dir, want := range map[string]string{"/missing": "overlaps", "/missing/keel/a": "overlaps", "/missing/keel2": "<nil>"} {
		if err := d.Check(dir); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", dir, err, want)
		}
	}
}

func TestOpenSource_followsNoSymlinkOnTheWay(t *testing.T) {
	dir := systemWith(t, "mkdir -p a/b; ln -s a link; mkfifo fifo").DataDir

	for name, want := range map[string]string{"/link/b": "too many levels", "/link": "too many levels", "/fifo": "neither"} {
		if _, _, err := openSource(dir + name); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", name, err, want)
		}
	}
}

func TestCheckMountPoint_resolvesWhatTheImageHas(t *testing.T) {
	table := volumeTable{
		Root:    systemWith(t, "ln -s /proc data2; ln -s /dev devices; ln -s /var alias").DataDir,
		Volumes: []volumeMount{{Path: "/data"}, {Path: "/var/db"}},
	}

	for path, want := range map[string]string{"/data/a": "<nil>", "/data2": "/proc would hide", "/devices": "below /dev", "/alias": "at /var/db"} {
		if err := table.checkMountPoint(path, true); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
}

func TestVolumeTable_noticesAnotherSource(t *testing.T) {
	var st unix.Stat_t

	dir := systemWith(t, "ln -s . link").DataDir
	if err := unix.Stat(dir, &st); err != nil {
		t.Fatal(err)
	}

	for v, want := range map[volumeMount]string{
		{Source: dir, Device: st.Dev, Inode: st.Ino}:           dir,
		{Source: dir, Device: st.Dev + 1, Inode: st.Ino}:       driver.Replaced,
		{Source: dir, Device: st.Dev, Inode: st.Ino + 1}:       driver.Replaced,
		{Source: dir + "/link", Device: st.Dev, Inode: st.Ino}: driver.Replaced,
	} {
		if got := (volumeTable{Volumes: []volumeMount{v}}).list()[0].Source; got != want {
			t.Errorf("%+v: got %s, want %s", v, got, want)
		}
	}
}

func TestRemoveFileMountPoint_removesNoData(t *testing.T) {
	s := systemWith(t, `mkdir -p a/fs a/upper image/fs
echo '{"formatVersion": 1, "origin": "image"}' >a/meta.json
touch a/fs/point a/upper/point a/fs/shipped a/upper/shipped image/fs/shipped
echo rows | tee a/fs/data a/upper/data`)
	root := s.DataDir + "/a/fs"

	for path, stays := range map[string]bool{"/point": false, "/shipped": true, "/data": true} {
		if err := s.removeFileMountPoint(root, path); err != nil {
			t.Fatal(err)
		}

		if _, err := os.Lstat(root + path); (err == nil) != stays {
			t.Errorf("%s: got %v, want it to stay: %v", path, err, stays)
		}
	}
}

func TestSnapshots_leaveAnUnfinishedRestoreAlone(t *testing.T) {
	s := snapshots{systemWith(t, "mkdir -p .tmp volumes+b/fs snapshots/old/volumes+b/fs restoring/1/volumes+a restoring/2/volumes+b")}
	volumes := []string{namePrefix + "volumes/b"}

	for action, err := range map[string]error{
		"take":    s.Take(t.Context(), "new", volumes, driver.TakeOptions{}),
		"restore": s.Restore(t.Context(), driver.Restoration{Snapshot: "old", Volumes: volumes, Keep: "new"}),
		"destroy": datasets(s).Destroy(t.Context(), volumes[0]),
	} {
		if !strings.Contains(fmt.Sprint(err), driver.RestoreUnfinished) {
			t.Errorf("%s: got %v", action, err)
		}
	}

	if err := (snapshots{systemWith(t, "ln -s restoring restoring")}).checkSettled(volumes[0]); !errors.Is(err, unix.ELOOP) {
		t.Errorf("unreadable: got %v", err)
	}
}
