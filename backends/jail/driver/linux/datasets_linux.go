package linux

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// datasets implements [driver.Datasets]. A dataset is a directory that holds its properties in meta.json and its
// content in the subdirectory "fs". For a clone, "fs" is an overlay that puts the subdirectory "upper" on top of the
// image's layers. Datasets are built and deleted in tmpDir, so that they appear and disappear atomically, by a single
// rename.
type datasets struct{ *system }

const (
	tmpDir     = "/.tmp"
	metaFile   = "/meta.json"
	contentDir = "/fs"
)

// datasetProperties is the content of metaFile. See driver.Dataset.
type datasetProperties struct {
	Quota  int64  `json:"quota"`
	Origin string `json:"origin,omitempty"`

	Layers []string `json:"layers,omitempty"` // the layers of an OCI image, the lowest first
}

const namePrefix = Pool + "/keel/"

func (d datasets) dir(name string) string {
	return d.DataDir + "/" + strings.ReplaceAll(strings.TrimPrefix(name, namePrefix), "/", "+")
}

// datasetIn converts the name of a dataset's directory to the dataset's name, such as "jails+web" to
// "local/keel/jails/web".
func datasetIn(entry string) string { return namePrefix + strings.ReplaceAll(entry, "+", "/") }

func (d datasets) Path(name string) string { return d.dir(name) + contentDir }

func (d datasets) List(context.Context) (_ map[string]driver.Dataset, err error) {
	defer wrap(&err, "list", "datasets")

	entries, err := os.ReadDir(d.DataDir)
	list := map[string]driver.Dataset{}
	for _, e := range entries {
		if !strings.Contains(e.Name(), "+") {
			continue
		}

		name := datasetIn(e.Name())
		list[name] = d.describe(name)
	}

	return list, err
}

// describe returns the quota, the origin and the host path of an existing dataset. If the dataset's
// meta.json is damaged, it reports a quota of 0 instead of an error. The agent then sets the
// declared quota again, which rewrites the file.
func (d datasets) describe(name string) driver.Dataset {
	if err := snapshots(d).checkSettled(name); err != nil {
		return driver.Dataset{Unknown: err.Error()}
	}

	var set datasetProperties
	if err := loadState(d.dir(name)+metaFile, &set); statefile.IsNewer(err) {
		return driver.Dataset{Unknown: err.Error()}
	}

	adopted, err := directories(d).of(name)
	if err != nil {
		return driver.Dataset{Unknown: err.Error()}
	}

	return driver.Dataset{Quota: set.Quota, Origin: set.Origin, HostPath: adopted}
}

func (d datasets) exists(name string) error {
	_, err := os.Lstat(d.dir(name))
	if host.IsMissing(err) {
		return driver.ErrNotFound
	}

	return err
}

func (d datasets) Free(context.Context) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(d.DataDir, &st)
	return int64(st.Bavail) * st.Bsize, err
}

// lacksInodes reports whether the file system of the data directory is running out of inodes: fewer
// than 5% and fewer than 100,000 are free. It is always false on btrfs, which does not report inode
// counts.
func (d datasets) lacksInodes() bool {
	var st unix.Statfs_t

	return unix.Statfs(d.DataDir, &st) == nil && st.Ffree < min(st.Files/20, 100_000)
}

func (d datasets) Used(context.Context) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(d.DataDir, &st)

	return int64(st.Blocks-st.Bfree) * st.Bsize, err
}

// create builds a dataset in a temporary directory, and then renames it into place. It returns ErrExists if the name is
// taken.
func (d datasets) create(ctx context.Context, name string, set datasetProperties, build func(dir string) error) error {
	if err := checkAbsent(d.exists(name)); err != nil {
		return err
	}

	tmp, err := os.MkdirTemp(d.DataDir+tmpDir, "")
	if err != nil {
		return err
	}
	defer filework.RemoveAll(ctx, tmp) //nolint:errcheck // the next agent removes what is left

	if err := makePublicDir(tmp + contentDir); err != nil {
		return err
	}

	if err := build(tmp); err != nil {
		return err
	}

	if err := saveState(ctx, tmp+metaFile, set); err != nil {
		return err
	}

	if err := os.Rename(tmp, d.dir(name)); err != nil {
		return err
	}

	return syncPath(d.DataDir, unix.Fsync)
}

// makePublicDir creates a directory with mode 0755, whatever the umask.
func makePublicDir(path string) error {
	if err := os.Mkdir(path, 0o755); err != nil {
		return err
	}

	return os.Chmod(path, 0o755)
}

func syncPath(path string, sync func(fd int) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}

	return errors.Join(sync(int(f.Fd())), f.Close())
}

func (d datasets) Create(ctx context.Context, name string, quota int64, fill func(string) error) error {
	if err := d.exists(name); !errors.Is(err, driver.ErrNotFound) {
		return err
	}

	return d.create(ctx, name, datasetProperties{Quota: quota}, func(dir string) error {
		if fill == nil {
			return nil
		}

		if err := fill(dir + contentDir); err != nil {
			return err
		}

		return syncPath(dir, unix.Syncfs)
	})
}

func (d datasets) Clone(ctx context.Context, image, target string, quota int64) (err error) {
	defer wrap(&err, "clone", image+" to "+target)

	if err := d.exists(image); err != nil {
		return err
	}

	return d.create(ctx, target, datasetProperties{Quota: quota, Origin: image}, func(dir string) error {
		if err := makePublicDir(dir + "/upper"); err != nil {
			return err
		}

		return os.Mkdir(dir+"/work", 0o700)
	})
}

func (d datasets) Mount(ctx context.Context, name string) (err error) {
	defer wrap(&err, "mount", name)

	err = users(d).mountRootFor(ctx, d.Path(name), 0)
	if errors.Is(err, errRootOfAJail) {
		return nil
	}

	return err
}

// mountRoot mounts the overlay that forms a jail's root file system, unless it is already mounted. The argument is the
// mount point, as Datasets.Path returns it.
func (s *system) mountRoot(root string) error {
	dir := filepath.Dir(root)
	var set datasetProperties
	if err := loadState(dir+metaFile, &set); err != nil {
		return err
	}

	if mounted, err := mountinfo.Mounted(root); mounted || err != nil {
		return err
	}

	lower, err := layers{s}.lowerDirs(set.Origin)
	if err != nil {
		return err
	}

	return mountOverlay(lower, dir, root)
}

func (d datasets) SetQuota(ctx context.Context, name string, quota int64) (err error) {
	defer wrap(&err, "set quota of", name)

	var set datasetProperties
	err = loadState(d.dir(name)+metaFile, &set)

	// A missing or corrupt meta.json can be rewritten for a volume, whose only property is the quota. For a clone,
	// rewriting the file would lose the origin.
	restoredWithout := errors.Is(err, driver.ErrNotFound) && d.exists(name) == nil
	repairable := (statefile.IsCorrupt(err) || restoredWithout) && !d.mayBeClone(name)

	if err != nil && !repairable {
		return err
	}

	set.Quota = quota
	return saveState(ctx, d.dir(name)+metaFile, set)
}

func (d datasets) mayBeClone(name string) bool {
	_, err := os.Lstat(d.dir(name) + "/upper")

	return !host.IsMissing(err)
}

func (d datasets) CanDestroy(ctx context.Context, name string) error {
	all, err := d.List(ctx)
	isImage := strings.HasPrefix(name, namePrefix+"base/") || isOCIImage(name)

	for other, set := range all {
		switch {
		case set.Origin == name:
			return fmt.Errorf("%s is a clone of this dataset: %w", other, driver.ErrBusy)
		case set.Unknown != "" && other == name:
			return fmt.Errorf("%s: %w", set.Unknown, driver.ErrBusy)
		case set.Unknown != "" && isImage:
			return fmt.Errorf("%s may be a clone of this dataset: %s: %w", other, set.Unknown, driver.ErrBusy)
		}
	}

	return err
}

func (d datasets) Destroy(ctx context.Context, name string) (err error) {
	defer wrap(&err, "destroy dataset", name)

	if err := d.exists(name); err != nil {
		return err
	}

	if err := d.CanDestroy(ctx, name); err != nil {
		return err
	}

	if err := d.checkUnused(ctx, name); err != nil {
		return err
	}

	if err := unmount(d.Path(name)); err != nil && !errors.Is(err, driver.ErrNotMounted) {
		return err
	}

	return d.discard(ctx, d.dir(name))
}

// discard moves a directory to tmpDir and deletes it there, so that a crash cannot leave a half-deleted directory under
// the original name.
func (s *system) discard(ctx context.Context, dir string) error {
	trash := s.DataDir + tmpDir + "/" + rand.Text()
	if err := os.Rename(dir, trash); err != nil {
		return err
	}

	return filework.RemoveAll(ctx, trash)
}

// checkUnused returns ErrBusy if a dataset is the root of a jail, is mounted somewhere, or contains a mount other than
// its own overlay. Otherwise Destroy could delete files that a jail is using, or files behind a mount point.
func (d datasets) checkUnused(ctx context.Context, name string) error {
	path := d.Path(name)

	mounted, err := mounts(d).List(ctx)
	if err != nil {
		return err
	}

	own := 0
	for _, m := range mounted {
		if m.Target == path && m.Source == "overlay" && own == 0 {
			own++
		} else if m.Source == path || strings.HasPrefix(m.Target+"/", d.dir(name)+"/") {
			return fmt.Errorf("%s is mounted at %s: %w", m.Source, m.Target, driver.ErrBusy)
		}
	}

	return jails(d).checkRootUnused(path)
}
