package freebsd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
)

// A mountSource is the host path of a volume. A nullfs(4) mount shows only the one file system that held this path when
// the mount was made. If the host has another file system there, or mounts one later, the jail sees an empty directory
// instead, and the jail's writes are hidden from the host. The methods detect these cases.
type mountSource string

// contains reports whether the mount point dir is strictly below the host path s. It returns false
// for the ZFS snapshots under .zfs.
func (s mountSource) contains(dir string) bool {
	isBelow := dir != string(s) && strings.HasPrefix(dir, strings.TrimSuffix(string(s), "/")+"/")

	return isBelow && !strings.Contains(dir, "/.zfs/")
}

// isOn reports whether the mount point dir is the host path s or one of its parent directories.
func (s mountSource) isOn(dir string) bool { return dir == "/" || isWithin(string(s), dir) }

// isAffectedBy reports whether the given mount is at, above or below the host path s.
func (s mountSource) isAffectedBy(one mountEntry) bool {
	return s.isOn(one.Target) || s.contains(one.Target)
}

// fileSystem returns the line of the mount table for the file system that contains the host path s.
func (s mountSource) fileSystem(table []mountEntry) (holder mountEntry) {
	for _, one := range table {
		if s.isOn(one.Target) {
			holder = one
		}
	}

	return holder
}

// restrictions returns whichever of the mount options noexec and nosuid apply to the host path s. A
// nullfs mount of that path must repeat these options, or it would lose them.
func (s mountSource) restrictions(table []mountEntry) []string {
	isHarmless := func(option string) bool { return option != "noexec" && option != "nosuid" }

	return slices.DeleteFunc(strings.Split(s.fileSystem(table).options, ","), isHarmless)
}

// checkWhole returns ErrBusy if another file system is mounted below the host path s. A jail that
// mounts s would see an empty directory in that place.
func (s mountSource) checkWhole(table []mountEntry) error {
	for _, one := range table {
		if s.contains(one.Target) {
			return driver.ErrBusy.Withf("%s is mounted at %s, which would be empty in the jail: "+
				"declare only paths that have no other file system mounted below them", one.Source, one.Target)
		}
	}

	return nil
}

// checkNoDatasetIsAway returns ErrBusy if an unmounted dataset of any pool has its mount point at, above or below the
// source. An example is an encrypted dataset whose key is not loaded.
func (m mounts) checkNoDatasetIsAway(ctx context.Context, source mountSource, table []mountEntry) error {
	out, err := m.query(ctx, zfsPath, "list", "-H", "-t", "filesystem", "-o", "mounted,canmount,jailed,name,mountpoint")
	if err != nil {
		return err
	}

	holder := source.fileSystem(table).Target

	for line := range strings.Lines(out) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), "\t", 5)
		if len(f) != 5 {
			return fmt.Errorf("zfs list prints %q", line)
		}

		isAway := f[0] == "no" && f[1] != "off" && f[2] == "off"
		name := f[3]
		dir := f[4]

		// Above the source, only a mountpoint that is deeper than the mounted file system matters. Other boot
		// environments and replicas are unmounted too, but they repeat the mountpoints of datasets that are mounted.
		belongsThere := source.contains(dir) || (source.isOn(dir) && len(dir) > len(holder))

		if isAway && belongsThere {
			return driver.ErrBusy.Withf("dataset %s is not mounted at %s: run zfs mount -l %[1]s; or, "+
				"if the dataset is not needed, run zfs set canmount=off %[1]s", name, dir)
		}
	}

	return nil
}
