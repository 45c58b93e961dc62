package linux_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/must"
)

// testVolumes runs on a host with an image of BusyBox.
func testVolumes(t *testing.T, image string) {
	const dataset = "local/keel/test/ka"

	d := openClean(t)
	ctx := t.Context()
	root := d.Datasets.Path(dataset)

	must.NoError(t, d.Datasets.Clone(ctx, image, dataset, 0))
	must.NoError(t, d.Datasets.Mount(ctx, dataset))

	shell(t, `mount --make-rshared /; cd /srv; mkdir -p media/disk data; mount -t tmpfs none media/disk; touch media/disk/film
		mknod data/zero c 1 5 || grep -qw 65536 /proc/self/uid_map
		mkfifo fifo; ln -s /etc link; echo boss:x:0:0::/:/bin/sh >passwd
		cd `+root+`; ln -s ../../../../../../../mnt out; ln -s /proc kernel; ln -s /dev devices`)

	must.NoError(t, d.Mounts.Mount(ctx, "/srv/media", root, "/out", true))
	must.NoError(t, d.Mounts.Mount(ctx, "/srv/data", root, "/a/data", false))

	must.NoError(t, d.Mounts.Mount(ctx, "/srv/passwd", root, "/etc/passwd", true))

	for path, source := range map[string]string{
		"/b": "/srv/link", "/c": "/srv/fifo", "/mnt": "/srv", "/kernel": "/srv", "/devices": "/srv", "/tmp": "/etc/passwd",
	} {
		if d.Mounts.Mount(ctx, source, root, path, false) == nil {
			t.Errorf("%s was mounted at %s", source, path)
		}
	}

	sleep := driver.Command{Argv: []string{"sleep", "1d"}, User: "boss"}
	must.NoError(t, d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: root}))
	must.NoError(t, d.Jails.Start(ctx, "ka", sleep))

	for _, isApart := range []bool{true, false} {
		var out, stderr strings.Builder

		session := apart("ls /mnt/disk; touch /mnt/x || touch /mnt/disk/x || head -c1 /a/data/zero || echo refused")
		session.Apart = isApart

		_, err := d.Jails.Exec(ctx, "ka", session, command.Streams{Out: &out, Err: &stderr})
		if err != nil || out.String() != "film\nrefused\n" {
			t.Errorf("got %q, %v: %s", &out, err, &stderr)
		}
	}

	shell(t, "test -e /srv/media/disk/film; ! grep -E 'staging|/mnt|/a/data' /proc/self/mountinfo")

	if err := d.Mounts.Unmount(ctx, root+"/a/data"); !errors.Is(err, driver.ErrBusy) {
		t.Errorf("unmounting a volume in use: %v", err)
	}

	shell(t, "cd /srv; mv data moved; ln -s /etc data")

	if list, _ := d.Mounts.List(ctx); !slices.Contains(list, storage.Mount{Source: driver.Replaced, Target: root + "/a/data"}) {
		t.Errorf("got %v", list)
	}

	if d.Jails.Start(ctx, "ka", sleep) == nil {
		t.Error("a start has followed a symlink")
	}
}
