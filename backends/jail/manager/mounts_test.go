package manager

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

// mountTable is a driver for a host without symlinks. It has the source of each mount by its target.
type mountTable map[string]string

func (m mountTable) List(context.Context) (list []storage.Mount, _ error) {
	for target, source := range m {
		list = append(list, storage.Mount{Source: source, Target: target})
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
func webMounts(table mountTable) (rootMounts, apijail.Volume) {
	data := apijail.Volume{HostPath: "/usr", MountPath: "/data"}

	return rootMounts{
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

// stuckTable unmounts nothing, and notes what it was asked.
type stuckTable struct {
	mountTable

	calls []string
}

func (s *stuckTable) Mount(_ context.Context, _, _, _ string, readOnly bool) error {
	s.calls = append(s.calls, fmt.Sprint("read-only ", readOnly))

	return nil
}

func (s *stuckTable) Unmount(_ context.Context, target string) error {
	s.calls = append(s.calls, target)

	return driver.ErrBusy
}

func TestMount_keepsAVolumeReadOnlyAndNeedsItsSource(t *testing.T) {
	table := new(stuckTable)
	m, data := webMounts(nil)
	m.Driver.Mounts = table
	m.Allowed.HostPaths = []string{"/usr"}
	data.ReadOnly = true

	if err := m.Mount(t.Context(), data); err != nil || !slices.Equal(table.calls, []string{"read-only true"}) {
		t.Errorf("got %v, %v", table.calls, err)
	}

	err := m.Mount(t.Context(), apijail.Volume{HostPath: "/usr/missing", Create: true})
	if !strings.Contains(fmt.Sprint(err), "must be an existing") {
		t.Errorf("a missing source: got %v", err)
	}
}

func TestUnmount_goesFromTheInsideAndReportsWhatStays(t *testing.T) {
	table := &stuckTable{mountTable: mountTable{"/web": "root", "/web/a": "/usr", "/web/a/b": "/b", "/web/a/b/c": "/c"}}
	m, data := webMounts(nil)
	m.Driver.Mounts = table

	err := m.UnmountAll(t.Context())
	if !errors.Is(err, driver.ErrBusy) || !slices.Equal(table.calls, []string{"/web/a/b/c", "/web/a/b", "/web/a"}) {
		t.Errorf("all: got %v, %v", table.calls, err)
	}

	if err := m.Unmount(t.Context(), data); !errors.Is(err, driver.ErrBusy) {
		t.Errorf("one: got %v", err)
	}
}

func TestCreateHostPaths_needsTheRequestAndThePermission(t *testing.T) {
	dir := t.TempDir()
	m, _ := webMounts(nil)
	m.Allowed.HostPaths = []string{dir + "/lost", dir + "/new"}
	m.Jail.Spec.Volumes = []apijail.Volume{
		{HostPath: dir + "/lost"},
		{HostPath: dir + "/new", Create: true},
		{HostPath: dir + "/forbidden", Create: true},
	}

	if err := m.CreateHostPaths(); !strings.Contains(fmt.Sprint(err), "forbidden is not allowed") {
		t.Errorf("got %v", err)
	}

	if got, err := filepath.Glob(dir + "/*"); !slices.Equal(got, []string{dir + "/new"}) {
		t.Errorf("created %v, %v", got, err)
	}
}

func TestCheckDirectories_findsOneThatWasReplaced(t *testing.T) {
	m, _ := webMounts(mountTable{"/web/a": "/a", "/web/b": driver.Replaced, "/web2/b": "/b"})
	m.Jail.Spec.Volumes = []apijail.Volume{{Name: "a", HostPath: "/a", Managed: true}, {Name: "b", HostPath: "/b", Managed: true}}

	for volumes, want := range map[string]string{"a": "<nil>", "b": "/b was replaced", "a b": "/b was replaced"} {
		if err := m.CheckDirectories(t.Context(), strings.Fields(volumes)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", volumes, err, want)
		}
	}
}
