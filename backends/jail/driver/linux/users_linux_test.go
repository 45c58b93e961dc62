package linux_test

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
)

func TestUserNamespace(t *testing.T) { testUserNamespace(t, "crun") }

func TestUserNamespace_withCrun(t *testing.T) { testUserNamespace(t, "runc") }

func testUserNamespace(t *testing.T, uninstalled string) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		shell(t, "rm -f /usr/*bin/"+uninstalled)

		const (
			image  = "local/keel/base/busybox"
			clone  = "local/keel/test/ka"
			volume = "local/keel/test/data"
		)

		d := openClean(t)
		ctx := t.Context()
		root := d.Datasets.Path(clone)

		// The host's own is that of the machine, which a failure must not give away.
		shell(t, "mknod -m 666 /dev/null2 c 1 3; mount --bind /dev/null2 /dev/null; mknod -m 660 /dev/private c 1 5")
		shell(t, "mount -o remount,bind,noexec /run; touch /run/hosts") // as on Debian

		must.NoError(t, d.Datasets.Create(ctx, image, 0, func(dir string) error {
			return exec.Command("tar", "-xf", "/images/busybox.tar.gz", "-C", dir).Run()
		}))
		must.NoError(t, d.Datasets.Clone(ctx, image, clone, 0))
		must.NoError(t, d.Datasets.Create(ctx, volume, 0, nil))
		must.NoError(t, d.Mounts.Mount(ctx, d.Datasets.Path(volume), root, "/data", false))
		must.NoError(t, d.Mounts.Mount(ctx, d.Datasets.Path(volume), root, "/view", true))

		config := driver.Config{
			Name:     "ka",
			Hostname: "ka",
			Root:     root,
			Files:    []driver.File{{Path: "/run/secret", Owner: "70", Mode: 0o500}, {Path: "/etc/hosts", Source: "/run/hosts"}},
			Sandbox:  driver.Sandbox{Tmpfs: []apijail.Tmpfs{{MountPath: "/scratch"}}},
		}

		expect := func(got, want string) {
			t.Helper()

			if got = strings.Join(strings.Fields(got), " "); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}

		inside := func(c driver.Command) string {
			var out strings.Builder

			_, err := d.Jails.Exec(ctx, "ka", c, command.Streams{Out: &out, Err: io.Discard})
			must.NoError(t, err)

			return out.String()
		}

		const owners = "test -x /run/secret && stat -c %u /bin /scratch /run/secret /etc/group /new /data/new; ls /bin/vi; touch /view/x && echo written"

		for i, hostID := range []string{"2013265920", "0", "2013265920"} {
			config.Sandbox.UserNamespace = hostID != "0"

			must.NoError(t, d.Jails.Create(ctx, config))
			must.NoError(t, d.Jails.Start(ctx, "ka", driver.Command{Argv: []string{"sleep", "1234"}}))
			must.NoError(t, d.Datasets.Mount(ctx, clone))

			if i == 0 {
				inside(apart("rm /bin/vi; touch /new /data/new; chown 71 /etc/group /new /data/new"))
			}

			// Start returns when the init process runs, which has yet to execute the command.
			shell(t, "timeout 30 sh -c 'until pgrep -x sleep; do :; done' || :")

			expect(shell(t, "cat /var/db/keel/run/ka/output 2>/dev/null || :; ps -o uid= -C sleep || :; stat -c %u /dev/null "+root), hostID+" 0 "+hostID)
			expect(inside(driver.Command{Argv: []string{"sh", "-c", owners}}), "0 0 70 71 71 71")

			if err := d.Jails.Start(ctx, "ka", driver.Command{Argv: []string{"true"}, User: "65536"}); (err == nil) != (hostID == "0") {
				t.Errorf("an ID beyond the range of %s: got %v", hostID, err)
			}

			must.NoError(t, d.Jails.Destroy(ctx, "ka"))
		}

		must.NoError(t, d.Datasets.Mount(ctx, clone))
		expect(shell(t, "stat -c %u "+root+"/new "+d.Datasets.Path(volume)+"/new"), "71 71")

		t.Log("what cannot work is refused")

		for _, device := range []apijail.Device{{HostPath: "/dev/private"}, {HostPath: "/dev/zero", MountPath: "/dev/private"}} {
			if d.CheckSandbox(ctx, driver.Sandbox{UserNamespace: true, Devices: []apijail.Device{device}}) == nil {
				t.Errorf("%+v was accepted", device)
			}
		}

		must.NoError(t, d.Mounts.Mount(ctx, "/sys/kernel", root, "/other", true))
		must.NoError(t, d.Jails.Create(ctx, config))

		if err := d.Jails.Start(ctx, "ka", apart("true")); !strings.Contains(fmt.Sprint(err), "no idmapped mount") {
			t.Errorf("got %v", err)
		}
	})
}
