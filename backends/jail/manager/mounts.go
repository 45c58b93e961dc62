package manager

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume"
)

// A rootMounts finds, creates and removes the mounts below the root of one jail. Several methods take a mount table,
// which maps the target of each mount to its source.
type rootMounts struct {
	Driver  *driver.Driver
	Pool    string
	Allowed permission.Policy
	Jail    *apijail.Jail
	Path    string // the path of the jail's root on the host
}

// table returns a mount table that contains at least the mounts of this jail.
func (m rootMounts) table(ctx context.Context) (map[string]string, error) {
	if m.Driver.Narrow == nil {
		return mountSources(ctx, m.Driver.Mounts.List)
	}

	return mountSources(ctx, m.Driver.Narrow(driver.Scope{Root: m.Path}).Mounts)
}

// source returns the directory of a volume on the host.
func (m rootMounts) source(v apijail.Volume) string {
	if v.HostPath != "" {
		return m.Allowed.HostSource(m.Jail, v.HostPath)
	}

	return m.Driver.Datasets.Path(volume.Dataset(m.Pool, v.Name))
}

// Places searches the mount table, which maps targets to sources, and returns the host paths inside
// the jail's root directory at which v is mounted. If the spec mounts the same source at a second
// path, that path is not included.
func (m rootMounts) Places(table map[string]string, v apijail.Volume) (places []string) {
	volume := m.source(v)

	for place, source := range table {
		isOtherMount := func(other apijail.Volume) bool {
			return other.MountPath != v.MountPath && place == m.Path+other.MountPath && m.source(other) == volume
		}

		if source == volume && strings.HasPrefix(place, m.Path+"/") && !slices.ContainsFunc(m.Jail.Spec.Mounts(), isOtherMount) {
			places = append(places, place)
		}
	}

	return places
}

// IsMounted reports whether a volume is mounted at its mount path, after following any symlinks in that path.
func (m rootMounts) IsMounted(table map[string]string, v apijail.Volume) (bool, error) {
	if table[m.Path+v.MountPath] == m.source(v) {
		return true, nil
	}

	places := m.Places(table, v)
	if len(places) == 0 {
		return false, nil
	}

	place, err := m.Driver.Mounts.Place(m.Path, v.MountPath)

	return slices.Contains(places, place), err
}

// IsOutdated reports whether a volume's mount path still shows an earlier source. That happens if the directory was
// replaced on the host, or if a symlink in the host path now leads elsewhere.
func (m rootMounts) IsOutdated(table map[string]string, v apijail.Volume) bool {
	place, err := m.Driver.Mounts.Place(m.Path, v.MountPath)
	source, inUse := table[place]
	isSymlink := v.HostPath != "" && v.HostPath != m.source(v)
	leadsElsewhere := source == driver.Replaced || isSymlink

	return err == nil && inUse && leadsElsewhere
}

// CheckDirectories fails if one of the named volumes is a host path that no longer leads to the directory which the
// jail has mounted. A snapshot copies whatever the path leads to now, so it would lack the jail's data.
func (m rootMounts) CheckDirectories(ctx context.Context, volumes []string) error {
	for _, v := range m.Jail.Spec.Volumes {
		if !v.Managed || !slices.Contains(volumes, v.Name) {
			continue
		}

		table, err := m.table(ctx)
		if err != nil {
			return err
		}

		if len(m.Places(table, v)) == 0 {
			return jailapi.Conflict.Errorf("%s was replaced on the host, and jail %s still uses the earlier "+
				"directory: move the earlier directory back, or switch to the new directory with keel restart %[2]s",
				v.HostPath, m.Jail.Metadata.Name)
		}
	}

	return nil
}

// HasOthers reports whether anything but /dev, /proc and the volumes is mounted below the root.
func (m rootMounts) HasOthers(table map[string]string) bool {
	root := m.Path + "/"
	for place, source := range table {
		ofTheDriver := strings.HasPrefix(place+"/", root+"dev/") || (place == root+"proc" && !filepath.IsAbs(source))
		if !strings.HasPrefix(place, root) || ofTheDriver {
			continue
		}

		isSource := func(v apijail.Volume) bool { return m.source(v) == source }
		if !slices.ContainsFunc(m.Jail.Spec.Volumes, isSource) {
			return true
		}
	}

	return false
}

// CreateHostPaths creates the missing host directories of the volumes that have Create set.
func (m rootMounts) CreateHostPaths() (err error) {
	for _, v := range m.Jail.Spec.Volumes {
		if v.Create && err == nil {
			err = m.prepareHostPath(v)
		}
	}

	return err
}

// prepareHostPath checks that a volume's host path is still allowed, and creates the directory if v.Create is set. The
// operator may have withdrawn the permission since the spec was admitted.
func (m rootMounts) prepareHostPath(v apijail.Volume) error {
	v.Via = "" // the jail keeps the path that Via led to at admission

	if err := m.Allowed.CheckHostPath(m.Jail, v); err != nil || !v.Create {
		return err
	}

	return volumefs.MakeHostPath(m.source(v))
}

// Mount mounts a volume. A host path must already exist, except for a path below /run. That directory is emptied at
// each boot, so Mount creates the path again if the spec asks for it.
func (m rootMounts) Mount(ctx context.Context, v apijail.Volume) error {
	source := m.source(v)
	v.Create = v.Create && rootfs.Within(source, "/run") && !rootfs.Within(source, "/run/media")

	if err := m.prepareHostPath(v); err != nil {
		return err
	}

	if v.HostPath != "" && !v.ReadOnly {
		if err := m.Allowed.Writable.Add(ctx, source); err != nil {
			return err
		}
	}

	return m.Driver.Mounts.Mount(ctx, source, m.Path, v.MountPath, v.ReadOnly)
}

// Unmount removes all mounts of a volume in the jail. The volume may be mounted in an unexpected place if a symlink in
// its mount path has changed.
func (m rootMounts) Unmount(ctx context.Context, v apijail.Volume) error {
	drv := m.Driver.Mounts

	table, err := m.table(ctx)
	for _, place := range m.Places(table, v) {
		err = errors.Join(err, unmountIfMounted(ctx, drv, place))
	}

	return err
}

// UnmountVolumes unmounts all volumes of a jail that is not running. It ignores errors, so a busy
// mount may remain.
func (m rootMounts) UnmountVolumes(ctx context.Context) {
	for _, v := range slices.Backward(m.Jail.Spec.Mounts()) {
		_ = m.Unmount(ctx, v)
	}
}

// UnmountAll unmounts everything below the root. That includes what the jail or an operator has mounted, which would
// keep the volumes or the root busy.
func (m rootMounts) UnmountAll(ctx context.Context) error {
	return unmountBelow(ctx, m.Driver.Mounts, m.Path)
}

// unmountBelow unmounts everything below root, deepest first.
func unmountBelow(ctx context.Context, drv driver.Mounts, root string) error {
	mounts, err := drv.List(ctx)
	slices.SortStableFunc(mounts, func(a, b storage.Mount) int { return len(b.Target) - len(a.Target) })

	for _, m := range mounts {
		if strings.HasPrefix(m.Target, root+"/") {
			err = errors.Join(err, unmountIfMounted(ctx, drv, m.Target))
		}
	}

	return err
}

// mountSources returns the source of the topmost mount at each target.
func mountSources(ctx context.Context, mounts func(context.Context) ([]storage.Mount, error)) (map[string]string, error) {
	list, err := mounts(ctx)
	sources := make(map[string]string, len(list))
	for _, m := range list {
		sources[m.Target] = m.Source
	}

	return sources, err
}

func unmountIfMounted(ctx context.Context, drv driver.Mounts, target string) error {
	if err := drv.Unmount(ctx, target); !errors.Is(err, driver.ErrNotMounted) {
		return err
	}

	return nil
}
