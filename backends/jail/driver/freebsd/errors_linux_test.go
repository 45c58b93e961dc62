package freebsd

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

// failing is a host with the jail ka, on which every change fails with the same message.
type failing struct {
	command.Attacher
	stderr string
}

func (f failing) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	switch {
	case c.Argv[0] == jlsPath:
		return []byte(`{"jail-information": {"jail": [{"jid":3,"path":"/zroot/ka","name":"ka"}]}}`), nil
	case c.Argv[0] == mountPath:
		return []byte("/v /p/d nullfs rw 0 0\n"), nil
	case c.Argv[0] == psPath, c.Argv[0] == zfsPath && c.Query:
		return nil, nil
	case c.Query:
		return []byte(bridge), nil
	}
	return nil, &command.ExitError{Cmd: c, Code: 1, Stderr: f.stderr + "\n"}
}

// The error messages of several FreeBSD releases map to the errors that the Manager expects.
func TestMessages(t *testing.T) {
	other := errors.New("an error that no caller checks for")
	destroy := func(ctx context.Context, d driver.Driver) error { return d.Datasets.Destroy(ctx, "zroot/ka") }
	clone := func(ctx context.Context, d driver.Driver) error {
		return d.Datasets.Clone(ctx, "zroot/x", "zroot/ka", 0)
	}
	unmount := func(ctx context.Context, d driver.Driver) error { return d.Mounts.Unmount(ctx, "/p/d") }
	remove := func(ctx context.Context, d driver.Driver) error { return d.Jails.Destroy(ctx, "ka") }
	limits := func(ctx context.Context, d driver.Driver) error {
		return d.Jails.SetLimits(ctx, "ka", driver.Limits{CPU: 100})
	}
	detach := func(ctx context.Context, d driver.Driver) error { return d.Network.Detach(ctx, "kl0123456789ab") }
	tests := []struct {
		do     func(context.Context, driver.Driver) error
		stderr string
		want   error
	}{
		{destroy, "cannot destroy 'p/d': dataset is busy", driver.ErrBusy},
		{destroy, "cannot unmount '/p/d': pool or dataset is busy", driver.ErrBusy},
		{destroy, "cannot unmount '/p/d': Device busy", driver.ErrBusy},
		{destroy, "cannot open 'p/d': dataset does not exist", driver.ErrNotFound},
		{destroy, "cannot destroy 'p/d': filesystem has children\nuse '-r' to destroy the following datasets:\np/d@a", other},
		{destroy, "cannot destroy 'p/d': filesystem has dependent clones", other},
		{clone, "cannot open 'zroot/x': dataset does not exist", driver.ErrNotFound},
		{clone, "cannot create snapshot 'zroot/x@keel-ka': permission denied", other},
		{unmount, "umount: /p/d: not a file system root directory", driver.ErrNotMounted},
		{unmount, "umount: /p/d: not currently mounted", driver.ErrNotMounted},
		{unmount, "umount: /p/d: statfs: No such file or directory", driver.ErrNotMounted},
		{unmount, "umount: unmount of /p/d failed: Device busy", driver.ErrBusy},
		{unmount, "umount: unmount of /p/d failed: Operation not permitted", other},
		{remove, `jail: "ka" not found`, driver.ErrNotFound},
		{remove, "jail: jail_remove: Operation not permitted", other},
		{limits, "rctl: RACCT/RCTL present, but disabled; enable using kern.racct.enable=1 tunable", driver.ErrUnsupported},
		{limits, "rctl: RACCT/RCTL support not present in kernel; see rctl(8) for details", driver.ErrUnsupported},
		{limits, "rctl: failed to remove rule 'jail:ka:pcpu:deny': Invalid argument", other},
		{detach, "ifconfig: interface kl0123456789aba does not exist", nil},
		{detach, "ifconfig: SIOCIFDESTROY: Operation not permitted", other},
	}
	for _, tt := range tests {
		t.Run(tt.stderr, func(t *testing.T) {
			options := newFakeHost(t).options()
			options.Run = failing{Attacher: options.Run, stderr: tt.stderr}
			options.Root = t.TempDir()
			options.waitTimeout = time.Millisecond

			err := tt.do(t.Context(), New(options))
			got := err
			if err != nil {
				got = other
			}
			for _, meaning := range []error{driver.ErrBusy, driver.ErrNotFound, driver.ErrNotMounted, driver.ErrExists, driver.ErrUnsupported} {
				if errors.Is(err, meaning) {
					got = meaning
				}
			}
			if !errors.Is(got, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
			if first, _, _ := strings.Cut(tt.stderr, "\n"); err != nil && !strings.Contains(err.Error(), first) {
				t.Errorf("does not report why: %v", err)
			}
		})
	}
}

// A kernel without resource limits is queried only once.
func TestLimits_unsupportedByTheKernel(t *testing.T) {
	h := newFakeHost(t)
	h.noRACCT = true
	run, o := &counted{fakeHost: h}, h.options()
	o.Run = run
	d := New(o)
	for range 3 {
		if _, err := d.Jails.Limits(t.Context()); !errors.Is(err, driver.ErrUnsupported) {
			t.Errorf("got %v", err)
		}
	}
	if n := run.n.Load(); n != 1 {
		t.Errorf("queried %d times", n)
	}
}

// Symlinks in an image resolve as they do inside the jail, and never escape it.
func TestMount_symlinksOfAnImage(t *testing.T) {
	const root, volume = "/zroot/keel/jails/web", "/zroot/keel/volumes/v"
	tests := []struct{ link, path, want string }{
		{"usr/home", "/link/a", "/usr/home/a"},
		{"/usr/home", "/link", "/usr/home"},
		{"../../../../../usr", "/link/new/a", "/usr/new/a"},
		{"/etc", "/link/a", "a symlink leads to /etc, which does not exist"},
		{"link", "/link/a", "too many levels of symbolic links"},
		{"/", "/link", "leads to /, which is the jail's root"},
		{"/", "/link/dev/a", "leads to /dev/a, which is below /dev, which the host provides"},
		{"/var", "/link", "/zroot/keel/volumes/own is already mounted below the target, at " + root + "/var/own"},
		{"/var", "/link/own", "/zroot/keel/volumes/own is mounted there"},
		{"/var", "/link/own/a", root + "/var/own/a"},
		{"/var", "/link/shared/a", "/zroot/keel/volumes/shared is mounted at /zroot/keel/jails/other/data too"},
	}
	for _, tt := range tests {
		t.Run(tt.link+" "+tt.path, func(t *testing.T) {
			h := newFakeHost(t)
			d := New(h.options())
			for _, err := range []error{
				d.Datasets.Clone(t.Context(), "zroot/keel/base/x", root[1:], 0),
				d.Datasets.Create(t.Context(), volume[1:], 0, nil),
				os.MkdirAll(h.root+root+"/usr/home", 0o755),
				os.MkdirAll(h.root+root+"/var/own", 0o755),
				os.MkdirAll(h.root+root+"/var/shared", 0o755),
				os.Symlink(tt.link, h.root+root+"/link"),
				os.Mkdir(h.root+"/etc", 0o755),
			} {
				if err != nil {
					t.Fatal(err)
				}
			}
			h.mounts = [][3]string{
				{"/zroot/keel/volumes/own", root + "/var/own", "nullfs"},
				{"/zroot/keel/volumes/shared", root + "/var/shared", "nullfs"},
				{"/zroot/keel/volumes/shared", "/zroot/keel/jails/other/data", "nullfs"},
			}
			err := d.Mounts.Mount(t.Context(), volume, root, tt.path, false)
			made, place := h.mounts[3:], strings.TrimPrefix(tt.want, root)
			if !strings.HasPrefix(place, "/") || strings.Contains(place, " ") {
				if err == nil || !strings.Contains(err.Error(), tt.want) || len(made) > 0 {
					t.Errorf("made %v, got %v, want %s", made, err, tt.want)
				}
			} else if err != nil || len(made) != 1 || made[0] != [3]string{volume, root + place, "nullfs\trw"} {
				t.Errorf("made %v, %v", made, err)
			} else if is, err := d.Mounts.Place(root, tt.path); err != nil || is != root+place {
				t.Errorf("it is at %s, %v", is, err)
			}
			if is, err := d.Mounts.Place(root, "/none/a"); err != nil || is != root+"/none/a" {
				t.Errorf("what is missing is at %s, %v", is, err)
			}
			if made, err := os.ReadDir(h.root + "/etc"); err != nil || len(made) > 0 {
				t.Errorf("made on the host: %v, %v", made, err)
			}
		})
	}
}

// Symlinks on the host are a hazard, because the host's commands would follow them.
func TestDriver_symlinksOnTheHost(t *testing.T) {
	h := newFakeHost(t)
	d := New(h.options())
	ctx, root := t.Context(), "/zroot/keel/jails/web"
	for _, err := range []error{
		d.Datasets.Clone(ctx, "zroot/keel/base/x", root[1:], 0),
		os.Symlink("/etc", h.root+root+"/data"),
		os.Symlink("/etc", h.root+root+"/dev"),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	h.mounts = append(h.mounts, [3]string{"zroot/etc", "/etc", "zfs"})
	before := h.contents()
	if err := d.Mounts.Unmount(ctx, root+"/data"); !errors.Is(err, driver.ErrNotMounted) {
		t.Errorf("unmount: %v", err)
	}
	err := d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: root})
	if err == nil || !strings.Contains(err.Error(), root+"/dev is a symlink in the image") {
		t.Errorf("create: %v", err)
	}
	if after := h.contents(); strings.Join(before, "\n") != strings.Join(after, "\n") {
		t.Errorf("changed:\n%s", strings.Join(after, "\n"))
	}
}
