package freebsd

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/parts"
)

// zfsFuse is where a zfsHost keeps its copy of zfs-fuse. The mount at /var/lib may hide the original.
const zfsFuse = "/run/zfs-fuse"

// A zfsHost runs the driver's zfs commands on a real pool, in a mount namespace of its own.
// It has no jails.
type zfsHost struct {
	command.Exec
	pid string
}

func (z zfsHost) enter(argv ...string) []string {
	return append([]string{"nsenter", "-t", z.pid, "-m", "--"}, argv...)
}

func (z zfsHost) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	switch c.Argv[0] {
	case jlsPath:
		return nil, nil
	case zfsPath:
		if c.Argv[1] == "rename" && !strings.Contains(c.Argv[2], "@") { // zfs-fuse does not wait for its own unmount
			_, _ = z.Run(ctx, command.Cmd{Argv: []string{zfsPath, "unmount", c.Argv[2]}})
		}
		if c.Argv[1] == "get" {
			return z.get(ctx, c)
		}
		c.Argv = z.enter(append([]string{zfsFuse + zfsPath}, c.Argv[1:]...)...)
	case mountPath:
		return nil, nil
	}
	return z.Exec.Run(ctx, c)
}

// get makes up for the option -t and the properties that zfs-fuse is too old for.
func (z zfsHost) get(ctx context.Context, c command.Cmd) ([]byte, error) {
	older := strings.NewReplacer(" -t filesystem,volume", "", " -t filesystem", "", ",keystatus,encryptionroot", "", ",clones", "")
	args := strings.Fields(older.Replace(strings.Join(c.Argv, " ")))
	args[0] = zfsFuse + zfsPath

	out, err := z.Exec.Run(ctx, command.Cmd{Argv: z.enter(args...)})
	if slices.Contains(c.Argv, "-t") {
		out = regexp.MustCompile(`(?m)^[^\t\n]*@.*\n`).ReplaceAll(out, nil)
	}

	return out, err
}

func (z zfsHost) Attach(ctx context.Context, c command.Cmd, s command.Streams) (int, error) {
	return attachThrough(ctx, z, c, s)
}

// options cannot read snapshots, because zfs-fuse lacks the directory .zfs.
func (z zfsHost) options(waitTimeout time.Duration) Options {
	o := Options{Run: z, Root: "/proc/" + z.pid + "/root", Pool: "tank", waitTimeout: waitTimeout}

	o.mountedAt = func(dir string) string {
		table, _ := os.ReadFile("/proc/" + z.pid + "/mounts")
		if name := strings.TrimPrefix(dir, o.Root+"/"); strings.Contains(string(table), name+" /"+name+" ") {
			return name
		}

		return ""
	}

	return o
}

// newPool starts zfs-fuse with the pool tank on a file. Other runs at the same time do not
// see its mount points.
func newPool(t *testing.T) zfsHost {
	t.Helper()
	parts.Need(t, "root", "mount", "nsenter", "/dev/fuse", "zfs-fuse")
	cmd := exec.Command("sh", "-ec", `mount --make-rprivate /
		mount -t tmpfs none /run
		cp -R "$0/." "$1"
		mount -t tmpfs none /var/lib
		mkdir -p /run/lock /tank
		mount -t tmpfs none /tank
		truncate -s 128M /run/disk
		exec "$1"/sbin/zfs-fuse --no-daemon --no-kstat-mount`, parts.Dir("zfs-fuse"), zfsFuse)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	var message bytes.Buffer
	cmd.Stdout, cmd.Stderr = &message, &message
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
	})
	z := zfsHost{pid: strconv.Itoa(cmd.Process.Pid)}
	late, poll := time.NewTimer(time.Minute), time.NewTicker(20*time.Millisecond)
	defer late.Stop()
	defer poll.Stop()
	for {
		_, err := z.Exec.Run(t.Context(), command.Cmd{Argv: z.enter(zfsFuse+"/sbin/zpool", "create", "-m", "/tank", "tank", "/run/disk")})
		if err == nil {
			return z
		}
		select {
		case <-poll.C:
		case <-ended:
			t.Fatalf("zfs-fuse exited: %s", &message)
		case <-late.C:
			t.Fatal(err)
		}
	}
}

// TestDatasets_onARealPool runs every zfs command of the driver.
func TestDatasets_onARealPool(t *testing.T) {
	z := newPool(t)

	// zfs-fuse may take its time to release a dataset, so only the steps that expect a refusal give up early.
	d := New(z.options(time.Minute)).Datasets
	impatient := New(z.options(500 * time.Millisecond)).Datasets

	const image, web, data = "tank/keel/base/x", "tank/keel/jails/web", "tank/keel/volumes/data"
	is := func(what string, err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
	has := func(want map[string]driver.Dataset) {
		t.Helper()
		list, err := d.List(t.Context())
		for _, parent := range []string{"tank/keel", "tank/keel/base", "tank/keel/jails", "tank/keel/volumes"} {
			delete(list, parent)
		}
		if diff := cmp.Diff(want, list); diff != "" || err != nil {
			t.Errorf("%v (-want +got):\n%s", err, diff)
		}
	}
	inside := func(argv ...string) *exec.Cmd {
		argv = z.enter(argv...)
		return exec.Command(argv[0], argv[1:]...)
	}
	run := func(argv ...string) string {
		t.Helper()
		out, err := inside(argv...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v: %s", argv, err, out)
		}
		return string(out)
	}

	m := d.(datasets)
	queries := func(what string, queryHost driver.Check, want string) {
		t.Helper()
		if do, err := queryHost(t.Context()); do != want || err != nil {
			t.Errorf("preflight %s: got %q, %v, want %q", what, do, err, want)
		}
	}
	const create = "zfs create -o mountpoint=/tank/keel tank/keel"
	if _, err := d.List(t.Context()); err == nil || !strings.Contains(err.Error(), create) {
		t.Errorf("without Keel's dataset: %v", err)
	}
	queries("of the pool", m.pool, "")
	queries("without the dataset", m.dataset, "run "+create)
	run("sh", "-ec", `"$0"`+strings.TrimPrefix(create, "zfs"), zfsFuse+zfsPath)
	queries("of the dataset", m.dataset, "")
	is("clone of nothing", d.Clone(t.Context(), image, web, 0), driver.ErrNotFound)
	is("create", d.Create(t.Context(), image, 0, nil), nil)
	run("touch", "/"+image+"/old")
	is("clone", d.Clone(t.Context(), image, web, 0), nil)
	is("clone again", d.Clone(t.Context(), image, web, 0), driver.ErrExists)
	run("touch", "/"+image+"/new")
	is("a second clone", d.Clone(t.Context(), image, web+"2", 0), nil)
	if got := strings.Fields(run("ls", "/"+web, "/"+web+"2")); !slices.Equal(got, []string{"/" + web + ":", "old", "/" + web + "2:", "new", "old"}) {
		t.Errorf("the clones hold %q", got)
	}
	if free, err := d.Free(t.Context()); err != nil || free <= 0 || free >= 128<<20 {
		t.Errorf("%d bytes are free, %v", free, err)
	}
	is("volume", d.Create(t.Context(), data, 64<<20, nil), nil)
	is("volume again", d.Create(t.Context(), data, 32<<20, nil), nil)
	has(map[string]driver.Dataset{image: {}, web: {Origin: image}, web + "2": {Origin: image}, data: {Quota: 64 << 20}})
	is("quota", d.SetQuota(t.Context(), data, 32<<20), nil)
	is("quota of nothing", d.SetQuota(t.Context(), data+"2", 32<<20), driver.ErrNotFound)

	user := inside("sh", "-c", `cd "$0"; echo; exec cat`, "/"+web)
	in, err := user.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := user.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := user.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	is("destroy while a process uses it", impatient.Destroy(t.Context(), web), driver.ErrBusy)
	_ = in.Close()
	_ = user.Wait()
	is("destroy", d.Destroy(t.Context(), web), nil)
	is("destroy again", d.Destroy(t.Context(), web), driver.ErrNotFound)

	is("mount", m.mountDataset(t.Context(), "/"+data), nil)
	run("umount", "/"+data)
	is("mount after that", m.mountDataset(t.Context(), "/"+data), nil)
	run("mountpoint", "/"+data)
	is("mount of nothing", m.mountDataset(t.Context(), "/"+data+"2"), driver.ErrNotFound)
	has(map[string]driver.Dataset{image: {}, web + "2": {Origin: image}, data: {Quota: 32 << 20}})

	// A recursive backup must not block a deletion, and a deletion must not take more than its own snapshots.
	zfs := func(args string) { run(append([]string{zfsFuse + zfsPath}, strings.Fields(args)...)...) }
	zfs("snapshot -r tank/keel/jails@backup")
	for _, obstacle := range [][2]string{
		{"hold keep " + web + "2@backup", "release keep " + web + "2@backup"},
		{"create -o mountpoint=none " + web + "2/child", "destroy " + web + "2/child"},
	} {
		zfs(obstacle[0])
		is("destroy after "+obstacle[0], impatient.Destroy(t.Context(), web+"2"), driver.ErrBusy)
		zfs(obstacle[1])
	}
	is("check with a snapshot", d.CanDestroy(t.Context(), web+"2"), nil)
	zfs("snapshot " + data + "@backup")
	if err := impatient.Destroy(t.Context(), data); err == nil {
		t.Error("the backup of a volume was destroyed")
	}

	is("fill", d.Create(t.Context(), data+"2", 32<<20, func(dir string) error { return os.Mkdir(dir+"/seed", 0o700) }), nil)
	if modes := run("stat", "-c", "%a", "/"+data+"2/seed", "/tank/keel/jails", "/tank/keel/volumes"); modes != "700\n700\n700\n" {
		t.Errorf("modes: %q", modes)
	}
	is("destroy the last clone", d.Destroy(t.Context(), web+"2"), nil)
	is("destroy the image, which has no snapshot any more", d.Destroy(t.Context(), image), nil)
}
