//go:build freebsd_vm

package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

// These tests need a dedicated FreeBSD host: see docs/develop/testing.md. Each subtest
// verifies an assumption of the driver or a service that is otherwise known only from
// transcripts.

// A realHost is this machine.
type realHost struct {
	image   string // a dataset
	scratch string // parent of the datasets that the tests create
	options Options
}

func newRealHost(t *testing.T) realHost {
	t.Helper()
	parts.Need(t, "root")
	image := os.Getenv("KEEL_IMAGE")
	pool, _, ok := strings.Cut(image, "/keel/base/")
	if !ok {
		t.Fatalf("KEEL_IMAGE is %q: name the dataset of an image with the base system, such as zroot/keel/base/15.0", image)
	}
	runs, err := supervisor.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	h := realHost{image, pool + "/keel/test", Options{Run: command.Exec{}, Root: "/", Pool: pool, Runs: runs, Dir: t.TempDir(), Enter: []string{"/usr/local/bin/keel", "jail-agent", "enter"}}}
	t.Cleanup(func() {
		h.clean(t)
		_ = runs.Close()
	})
	h.clean(t)
	return h
}

// clean removes what the tests have created.
func (h realHost) clean(t *testing.T) {
	t.Helper()
	ctx, d := context.WithoutCancel(t.Context()), New(h.options)
	must := func(err error) {
		if err != nil && !errors.Is(err, driver.ErrNotFound) {
			t.Fatalf("remove what a test left: %v", err)
		}
	}
	for _, link := range []string{"kl000000000001", "kl000000000002", "kl000000000003"} {
		must(d.Network.Detach(ctx, link))
	}
	for _, name := range []string{"ka", "ka-b", "kb"} {
		must(d.Jails.Destroy(ctx, name))
		must(d.Jails.RemoveLimits(ctx, name))
		must(d.Jails.Forget(ctx, name))
	}
	for _, name := range []string{"kl000000000001a", "keel9999", "keel9998"} { // the first is not Keel's
		_, err := (&system{Options: h.options}).do(ctx, ifconfigPath, name, "destroy")
		must(unless(err, "does not exist"))
	}
	must(d.Network.Prune(ctx))
	mounts, err := d.Mounts.List(ctx)
	must(err)
	for _, m := range slices.Backward(mounts) {
		if strings.HasPrefix(m.Target, d.Datasets.Path(h.scratch)+"/") && strings.HasPrefix(m.Source, "/") {
			must(d.Mounts.Unmount(ctx, m.Target))
		}
	}
	list, err := d.Datasets.List(ctx)
	must(err)
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(list))) { // children first
		if strings.HasPrefix(name+"/", h.scratch+"/") {
			becomes(t, "the jail is gone", func() bool { err = d.Datasets.Destroy(ctx, name); return !errors.Is(err, driver.ErrHeld) })
			must(err)
		}
	}
}

// A disposable host need not have the latest kernel, but must then get a warning.
func TestHost_preflight(t *testing.T) {
	h := newRealHost(t)
	kernel := strings.TrimSpace(shell(t, "uname -r"))
	isUnpatched := regexp.MustCompile(`^15\.(0-RELEASE.*|1-RELEASE(-p[1-3])?)$`).MatchString(kernel)

	for _, c := range Prerequisites(h.options) {
		t.Run(c.Name, func(t *testing.T) {
			remedy, err := c.Check(t.Context())

			want := `^$`
			if c.Name == "security patches" && isUnpatched {
				want = "^on " + regexp.QuoteMeta(kernel) + `, .* update to 15\.1-RELEASE-p4 `
			}

			if !regexp.MustCompile(want).MatchString(remedy) || err != nil {
				t.Errorf("got %q (error: %v), want %q", remedy, err, want)
			}
		})
	}
}

func TestHost_snapshots(t *testing.T) {
	h := newRealHost(t)
	contract.Snapshots(t, contract.SnapshotHost{Driver: New(h.options), Pool: h.options.Pool})
}

func TestHost_contract(t *testing.T) {
	h := newRealHost(t)
	contract.JailDriver(t, contract.JailHost{
		Image: h.image, Pool: h.scratch,
		Sleep: []string{"/bin/sh", "-c", `trap "exit 3" USR1; while :; do /bin/sleep 1; done`},
		Talk:  []string{"/bin/sh", "-c", "cat; /usr/bin/id -un >&2; exit 3"},
		Driver: func(t *testing.T) driver.Driver {
			h.clean(t)
			return New(h.options)
		},
		Restart: func(*testing.T, driver.Driver) driver.Driver { return New(h.options) },
		Traffic: traffic(),
		Exit: func(t *testing.T, d driver.Driver, name string) {
			list, err := d.Jails.List(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			pid := strconv.Itoa(list[name].PID)
			becomes(t, "the command sleeps", func() bool { return exec.Command("/bin/pgrep", "-P", pid, "sleep").Run() == nil })
			if out, err := exec.Command(killPath, "-USR1", pid).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		},
		Foreign: func(t *testing.T, _ driver.Driver, name string) {
			out, err := exec.Command(ifconfigPath, "epair", "create").Output()
			if err == nil {
				err = exec.Command(ifconfigPath, strings.TrimSpace(string(out)), "name", name+"a").Run()
			}
			if err != nil {
				t.Fatal(err)
			}
		},
	})
}

// becomes waits for a condition.
func becomes(t *testing.T, what string, is func() bool) {
	t.Helper()
	late, poll := time.NewTimer(3*time.Minute), time.NewTicker(50*time.Millisecond)
	defer late.Stop()
	defer poll.Stop()
	for !is() {
		select {
		case <-late.C:
			t.Fatalf("this never happened: %s", what)
		case <-poll.C:
		}
	}
}

// The driver interprets these messages as "not found" and similar errors.
func TestHost_messages(t *testing.T) {
	h := newRealHost(t)
	ctx, d := t.Context(), New(h.options)
	root := h.scratch + "/ka"
	link := driver.Link{Name: "kl000000000001", Jail: "ka", Bridge: "keel9999", MACs: [2]driver.MAC{{2, 0, 0x5e, 0, 0x53, 1}, {2, 0, 0x5e, 0, 0x53, 2}}}
	_ = errors.Join(link.Address.UnmarshalText([]byte("10.99.1.5/24")), link.Gateway.UnmarshalText([]byte("10.99.1.1/24")))
	for _, do := range []func() error{
		func() error { return d.Datasets.Clone(ctx, h.image, root, 0) },
		func() error {
			return d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: "/" + root})
		},
		func() error { return d.Network.EnsureBridge(ctx, link.Bridge) },
		func() error { return d.Network.Attach(ctx, link) },
	} {
		if err := do(); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		what, stderr string
		argv         []string
	}{
		{"a dataset that is not there", noDataset, []string{zfsPath, "get", "-Hp", "type", root + "b"}},
		{"a dataset that is there", datasetExists, []string{zfsPath, "create", root}},
		{"a dataset in use", isBusy, []string{zfsPath, "destroy", root}},
		{"a mounted dataset", "already mounted", []string{zfsPath, "mount", root}},
		{"a jail that is there", "already exists", []string{jailPath, "-c", "name=ka", "path=/" + root, "persist"}},
		{"a jail that is not there", "not found", []string{jailPath, "-R", "kb"}},
		{"a directory that is not a mount", "not a file system root directory", []string{umountPath, "/" + root + "/etc"}},
		{"an interface that is not there", "does not exist", []string{ifconfigPath, "kl000000000002a", "destroy"}},
		{"a member that is on its bridge", "File exists", []string{ifconfigPath, "keel9999", "addm", "kl000000000001a"}},
		{"a route that is there", "File exists", []string{routePath, "-j", "ka", "add", "default", "10.99.1.1"}},
		{"a route that is not there", noRoute, []string{routePath, "-j", "ka", "delete", "192.0.2.0/24"}},
		{"limits that are not there", "No such process", []string{rctlPath, "-r", "jail:kb"}},
		{"a value that the kernel does not have", "unknown oid", []string{sysctlPath, "-n", "kern.keel"}},
		{"a module that is not loaded", "can't find module", []string{kldstatPath, "-m", "keel"}},
	} {
		t.Run(tt.what, func(t *testing.T) {
			_, err := (&system{Options: h.options}).do(t.Context(), tt.argv...)
			if !failed(err, tt.stderr) {
				t.Errorf("got %v, want the message %q", err, tt.stderr)
			}
		})
	}
}

// These properties are visible only from inside a jail.
func TestHost_jail(t *testing.T) {
	h := newRealHost(t)
	ctx, d := t.Context(), New(h.options)
	root := "/" + h.scratch + "/ka"
	for _, err := range []error{
		d.Datasets.Clone(ctx, h.image, root[1:], 0),
		d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: root}),
		d.Jails.Start(ctx, "ka", driver.Command{Argv: []string{"/bin/sleep", "1000"}}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Run("its /dev hides the memory and disks of the host", func(t *testing.T) {
		_, null := os.Stat(root + "/dev/null")
		if _, mem := os.Stat(root + "/dev/mem"); null != nil || !os.IsNotExist(mem) {
			t.Errorf("null: %v, mem: %v", null, mem)
		}
	})
	t.Run("its command has no pipe of the agent", func(t *testing.T) { // daemon would wait for it
		list, err := d.Jails.List(ctx)
		if err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command("/usr/bin/procstat", "-f", strconv.Itoa(list["ka"].PID)).Output()
		if err != nil || regexp.MustCompile(`(?m)^ *\d+ +\S+ +[012] +p `).Match(out) {
			t.Errorf("%v\n%s", err, out)
		}
	})
	t.Run("its /dev is unmounted with it", func(t *testing.T) {
		if err := d.Jails.Destroy(ctx, "ka"); err != nil {
			t.Fatal(err)
		}
		mounts, err := d.Mounts.List(ctx)
		if err != nil || slices.ContainsFunc(mounts, func(m storage.Mount) bool { return m.Target == root+"/dev" }) {
			t.Errorf("%v, %v", mounts, err)
		}
	})
}

// shell runs a script on the host, and returns its output.
func shell(t *testing.T, script string) string {
	t.Helper()

	out, err := exec.Command("/bin/sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.TrimSpace(string(out))
}

func traffic() *contract.Traffic {
	return &contract.Traffic{
		Serve: "while :; do hostname | nc -N -l 80; done",
		Impersonate: func(own, victim driver.Link) string {
			// A new address is announced to all. The ping makes the bridge see the MAC.
			return fmt.Sprintf("ifconfig %[1]sb ether %[2]s; ifconfig %[1]sb inet %[3]s alias; "+
				"ping -c 1 -t 1 -S %[4]s 10.99.1.7", own.Name, victim.MACs[1], victim.Address, victim.Address.Addr())
		},
		Disconnect: func(own driver.Link) []string {
			end := "ifconfig " + own.Name + "b "

			return []string{
				end + "inet -alias",
				end + "inet 10.99.1.77/24",
				end + "down",
				end + "ether 02:00:00:00:00:77",
				end + "name other",
				"route delete default",
				"route change default 127.0.0.1",
			}
		},
		Neighbour: func(t *testing.T) func(string) string {
			t.Cleanup(func() { shell(t, "ifconfig epair9999a destroy; jail -R neighbour") })
			shell(t, `ifconfig epair9999 create
				ifconfig epair9999a inet `+contract.HostAddress+`/24 up
				jail -c name=neighbour path=/ persist vnet vnet.interface=epair9999b
				ifconfig -j neighbour epair9999b inet `+contract.NeighbourAddress+`/24 up`)

			return func(script string) string {
				return shell(t, "jexec neighbour sh -c '"+script+"' 2>/dev/null || :")
			}
		},
		RouteToHost: func(address string) string { return "route add " + address + " " + contract.HostAddress },
		BlockNeighbour: func(t *testing.T) {
			t.Cleanup(func() { shell(t, "pfctl -f /etc/pf.conf") })
			shell(t, "(cat /etc/pf.conf; echo block in from "+contract.NeighbourAddress+") | pfctl -f -")
		},
	}
}
