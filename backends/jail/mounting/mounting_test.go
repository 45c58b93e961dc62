package mounting

import (
	"context"
	"maps"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// mountTable is a driver for a host without symlinks. It has the source of each mount by its target.
type mountTable map[string]string

func (m mountTable) List(context.Context) (list []driver.Mounted, _ error) {
	for target, source := range m {
		list = append(list, driver.Mounted{Source: source, Target: target})
	}

	return list, nil
}

func (mountTable) Place(root, path string) (string, error) { return root + path, nil }

func (m mountTable) Mount(_ context.Context, source, root, path string, _ bool) error {
	m[root+path] = source
	return nil
}

func (m mountTable) Unmount(_ context.Context, target string) error {
	delete(m, target)
	return nil
}

// webMounts returns the mounts of a jail at /web, and its only volume.
func webMounts(table mountTable) (Root, apijail.Volume) {
	data := apijail.Volume{HostPath: "/usr", MountPath: "/data"}

	return Root{
		Driver: &driver.Driver{Mounts: table},
		Jail:   &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{data}}},
		Path:   "/web",
	}, data
}

func TestMounts_tellAVolumeFromWhatElseIsMounted(t *testing.T) {
	for _, tt := range []struct {
		table                     mountTable
		mounted, outdated, others bool
	}{
		{table: mountTable{"/web/data": "/usr"}, mounted: true},
		{table: mountTable{"/web/elsewhere": "/usr"}},
		{table: mountTable{"/web2/data": "/usr", "/web2/home": "/home"}},
		{table: mountTable{"/web/dev": "devfs", "/web/proc": "proc"}},
		{table: mountTable{"/web/data": driver.Replaced}, outdated: true, others: true},
		{table: mountTable{"/web/data": "/home"}, others: true},
		{table: mountTable{"/web/proc": "/home"}, others: true},
		{table: mountTable{"/web/devices": "/home"}, others: true},
	} {
		m, data := webMounts(tt.table)

		mounted, err := m.IsMounted(tt.table, data)
		outdated := m.IsOutdated(tt.table, data)
		others := m.HasOthers(tt.table)

		if err != nil || mounted != tt.mounted || outdated != tt.outdated || others != tt.others {
			t.Errorf("%v: mounted %t, outdated %t, others %t, %v", tt.table, mounted, outdated, others, err)
		}
	}
}

func TestMounts_unmountNothingOfAnotherJail(t *testing.T) {
	table := mountTable{"/web/data": "/usr", "/web/home": "/home", "/web2/data": "/usr"}
	m, data := webMounts(table)

	if err := m.Unmount(t.Context(), data); err != nil || len(table) != 2 {
		t.Errorf("without the volume: %v, %v", table, err)
	}

	if err := m.UnmountAll(t.Context()); err != nil || !maps.Equal(table, mountTable{"/web2/data": "/usr"}) {
		t.Errorf("in the end: %v, %v", table, err)
	}
}

func TestMounts_needThePermissionForAHostPath(t *testing.T) {
	for allowed, want := range map[string]bool{"/usr": true, "/srv": false} {
		table := mountTable{}
		m, data := webMounts(table)
		m.Allowed.HostPaths = []string{allowed}

		if err := m.Mount(t.Context(), data); (err == nil) != want || (len(table) > 0) != want {
			t.Errorf("%s is allowed: got %v, %v", allowed, table, err)
		}
	}
}
