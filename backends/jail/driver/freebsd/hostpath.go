package freebsd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
)

// A mountSource is the path of a volume on the host. nullfs(4) shows one file system, as it was at the time of the
// mount. Where the host has or gets another, a jail would see an empty directory, and its writes would be hidden.
type mountSource string

// contains reports whether a mount point is below the source. Snapshots do not count.
func (s mountSource) contains(dir string) bool {
	isBelow := dir != string(s) && strings.HasPrefix(dir, strings.TrimSuffix(string(s), "/")+"/")

	return isBelow && !strings.Contains(dir, "/.zfs/")
}

// isOn reports whether a mount point is on the way to the source.
func (s mountSource) isOn(dir string) bool { return dir == "/" || isWithin(string(s), dir) }

// isAffectedBy reports whether a mount changes what the host sees there.
func (s mountSource) isAffectedBy(one mountEntry) bool {
	return s.isOn(one.Target) || s.contains(one.Target)
}

// fileSystem returns the mount that has the source.
func (s mountSource) fileSystem(table []mountEntry) (holder mountEntry) {
	for _, one := range table {
		if s.isOn(one.Target) {
			holder = one
		}
	}

	return holder
}

// restrictions returns the options of its file system that nullfs would drop.
func (s mountSource) restrictions(table []mountEntry) []string {
	isHarmless := func(option string) bool { return option != "noexec" && option != "nosuid" }

	return slices.DeleteFunc(strings.Split(s.fileSystem(table).options, ","), isHarmless)
}

// checkWhole fails if the source has another file system in it.
func (s mountSource) checkWhole(table []mountEntry) error {
	for _, one := range table {
		if s.contains(one.Target) {
			return driver.ErrBusy.Withf("%s is mounted at %s, which would be empty in the jail: "+
				"declare only paths that have no mount in them", one.Source, one.Target)
		}
	}

	return nil
}

// checkNoDatasetIsAway fails while a dataset of any pool belongs at a host path, but is not mounted. It may be locked.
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

		// Other boot environments and replicas have the mountpoints of datasets that are there.
		belongsThere := source.contains(dir) || (source.isOn(dir) && len(dir) > len(holder))

		if isAway && belongsThere {
			return driver.ErrBusy.Withf("dataset %s is not mounted at %s: run zfs mount -l %[1]s; "+
				"or if it is not to be used, zfs set canmount=off %[1]s", name, dir)
		}
	}

	return nil
}
