package freebsd

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tlspu/keel/test/support/await"
)

// withSharedTree returns a host with the directory /srv/shared/data, which another jail can rename, and two others.
func withSharedTree(t *testing.T) *fixture {
	f := newFixture(t)

	for _, parent := range []string{"/srv/shared", "/srv/other", "/private"} {
		f.must(os.MkdirAll(f.host.root+parent+"/data", 0o755))
	}

	return f
}

// swap replaces a directory with a symlink, and returns the function that puts the directory back.
func (f *fixture) swap(dir, to string) (undo func()) {
	link, err := filepath.Rel(filepath.Dir(dir), to)

	dir = f.host.root + dir
	f.must(err, os.Rename(dir, dir+".away"), os.Symlink(link, dir))

	return func() { f.must(os.Remove(dir), os.Rename(dir+".away", dir)) }
}

func TestMount_removesAMountWhoseSourceWasSwapped(t *testing.T) {
	for _, tt := range []struct {
		name     string
		dir      string
		to       string
		isUndone bool
	}{
		{"the source, for a moment", "/srv/shared/data", "/private/data", true},
		{"the source, for good", "/srv/shared/data", "/private/data", false},
		{"a parent, for a moment", "/srv/shared", "/private", true},
		{"a parent, for good", "/srv/shared", "/private", false},
		{"a parent, with its neighbour", "/srv/shared", "/srv/other", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := withSharedTree(t)

			f.host.duringMount = func() func() {
				if undo := f.swap(tt.dir, tt.to); tt.isUndone {
					return undo
				}

				return func() {}
			}

			err := f.Mounts.Mount(t.Context(), "/srv/shared/data", f.config.Root, "/data", false)
			if err == nil || len(f.host.mounts) > 0 {
				t.Errorf("got %v and the mounts %q", err, f.host.mounts)
			}
		})
	}
}

// Opening a named pipe waits for a writer, which the jail that has made the pipe never provides.
func TestMount_doesNotWaitForAPipeInPlaceOfAParent(t *testing.T) {
	f := withSharedTree(t)
	parent := f.host.root + "/srv/shared"

	f.host.duringMount = func() func() {
		return func() { f.must(os.Rename(parent, parent+".away"), syscall.Mkfifo(parent, 0o600)) }
	}

	result := make(chan error, 1)
	go func() { result <- f.Mounts.Mount(t.Context(), "/srv/shared/data", f.config.Root, "/data", false) }()

	await.Until(t, "the mount has ended", func() bool { return len(result) > 0 })

	if err := <-result; err == nil || len(f.host.mounts) > 0 {
		t.Errorf("got %v and the mounts %q", err, f.host.mounts)
	}
}

func TestCreate_verifiesAMountThatAKilledAgentHasLeft(t *testing.T) {
	f := withSharedTree(t)

	f.must(os.MkdirAll(f.host.root+f.config.Root+"/data", 0o755))
	f.host.duringMount = func() func() { return f.swap("/srv/shared/data", "/private/data") }
	f.host.mount(mountPath, "-t", "nullfs", "-o", "rw", "/srv/shared/data", f.config.Root+"/data")
	f.host.duringMount = nil

	if err := f.Jails.Create(t.Context(), f.config); err == nil || len(f.host.mounts) > 0 {
		t.Fatalf("got %v and the mounts %q", err, f.host.mounts)
	}

	f.must(f.Mounts.Mount(t.Context(), "/srv/shared/data", f.config.Root, "/data", false), f.Jails.Create(t.Context(), f.config))
}
