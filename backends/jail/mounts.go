package jail

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/backends/jail/volumefs"
)

// jailMounts finds, makes and removes the mounts below the root of one jail. Where a method takes a
// table, that has the source of each mount by its target.
type jailMounts struct {
	options *Options
	jail    *apijail.Jail
	root    string
}

func (t *target) mounts() jailMounts {
	return jailMounts{options: t.Options, jail: t.rec.Spec, root: t.rootPath()}
}

// source returns the directory of a volume on the host.
func (m jailMounts) source(v apijail.Volume) string {
	if v.HostPath != "" {
		return m.options.Allowed.HostSource(v.HostPath)
	}

	return m.options.Driver.Datasets.Path(volume.Dataset(m.options.Pool, v.Name))
}

// places returns where a volume is mounted in the jail.
func (m jailMounts) places(table map[string]string, v apijail.Volume) (places []string) {
	volume := m.source(v)

	for place, source := range table {
		if source == volume && strings.HasPrefix(place, m.root+"/") {
			places = append(places, place)
		}
	}

	return places
}

// isMounted reports whether a volume is mounted where its path leads.
func (m jailMounts) isMounted(table map[string]string, v apijail.Volume) (bool, error) {
	if table[m.root+v.MountPath] == m.source(v) {
		return true, nil
	}

	places := m.places(table, v)
	if len(places) == 0 {
		return false, nil
	}

	place, err := m.options.Driver.Mounts.Place(m.root, v.MountPath)

	return slices.Contains(places, place), err
}

// isOutdated reports whether a volume is mounted from what its path led to earlier.
func (m jailMounts) isOutdated(table map[string]string, v apijail.Volume) bool {
	place, err := m.options.Driver.Mounts.Place(m.root, v.MountPath)
	source, inUse := table[place]
	isSymlink := v.HostPath != "" && v.HostPath != m.source(v)
	leadsElsewhere := source == driver.Replaced || isSymlink

	return err == nil && inUse && leadsElsewhere
}

// checkDirectories fails if one of the named volumes is a host path that no longer leads to what the jail has
// mounted. A snapshot goes by the path, so it would lack the jail's data.
func (m jailMounts) checkDirectories(ctx context.Context, volumes []string) error {
	for _, v := range m.jail.Spec.Volumes {
		if !v.Managed || !slices.Contains(volumes, v.Name) {
			continue
		}

		table, err := listMounts(ctx, m.options.Driver.Mounts.List)
		if err != nil {
			return err
		}

		if len(m.places(table, v)) == 0 {
			return jailapi.Conflict.Errorf("%s was replaced on the host, and jail %s still uses the earlier directory: "+
				"move that back, or use the new one with keel restart %[2]s", v.HostPath, m.jail.Metadata.Name)
		}
	}

	return nil
}

// hasOthers reports whether anything but /dev, /proc and the volumes is mounted below the root.
func (m jailMounts) hasOthers(table map[string]string) bool {
	root := m.root + "/"
	for place, source := range table {
		ofTheDriver := strings.HasPrefix(place+"/", root+"dev/") || (place == root+"proc" && !filepath.IsAbs(source))
		if !strings.HasPrefix(place, root) || ofTheDriver {
			continue
		}

		isSource := func(v apijail.Volume) bool { return m.source(v) == source }
		if !slices.ContainsFunc(m.jail.Spec.Volumes, isSource) {
			return true
		}
	}

	return false
}

// createHostPaths creates the missing directories that the spec asks for.
func (m jailMounts) createHostPaths() error {
	for _, v := range m.jail.Spec.Volumes {
		if !v.Create {
			continue
		}

		if err := m.options.Allowed.CheckHostPath(m.jail, v); err != nil {
			return err
		}

		if err := volumefs.MakeHostPath(v.HostPath); err != nil {
			return err
		}
	}

	return nil
}

// mount mounts a volume, unless the operator has withdrawn the permission for its host path.
func (m jailMounts) mount(ctx context.Context, v apijail.Volume) error {
	v.Create = false // it must exist by now

	if err := m.options.Allowed.CheckHostPath(m.jail, v); err != nil {
		return err
	}

	return m.options.Driver.Mounts.Mount(ctx, m.source(v), m.root, v.MountPath, v.ReadOnly)
}

// unmount removes the mounts of a volume in the jail. There is another one than usual if a
// symlink in its path was changed.
func (m jailMounts) unmount(ctx context.Context, v apijail.Volume) error {
	drv := m.options.Driver.Mounts

	table, err := listMounts(ctx, drv.List)
	for _, place := range m.places(table, v) {
		err = errors.Join(err, ignore(drv.Unmount(ctx, place), driver.ErrNotMounted))
	}

	return err
}

// unmountVolumes unmounts the volumes of a jail that does not exist. A busy mount can stay.
func (m jailMounts) unmountVolumes(ctx context.Context) {
	for _, v := range slices.Backward(m.jail.Spec.Volumes) {
		_ = m.unmount(ctx, v)
	}
}

// unmountAll also unmounts what the jail or an operator has mounted, which would keep the volumes or
// the root busy.
func (m jailMounts) unmountAll(ctx context.Context) error {
	return unmountBelow(ctx, m.options.Driver.Mounts, m.root)
}

// unmountBelow unmounts everything below root, deepest first.
func unmountBelow(ctx context.Context, drv driver.Mounts, root string) error {
	mounts, err := drv.List(ctx)
	slices.SortStableFunc(mounts, func(a, b driver.Mounted) int { return len(b.Target) - len(a.Target) })

	for _, m := range mounts {
		if strings.HasPrefix(m.Target, root+"/") {
			err = errors.Join(err, ignore(drv.Unmount(ctx, m.Target), driver.ErrNotMounted))
		}
	}

	return err
}
