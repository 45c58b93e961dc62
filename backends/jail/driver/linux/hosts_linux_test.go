package linux_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/machine"
)

// runScript runs a script beside the command of the jail ka.
func runScript(t *testing.T, d driver.Driver, script string) error {
	var stdout, stderr strings.Builder

	cmd := driver.Command{Argv: []string{"sh", "-ec", script}}

	status, err := d.Jails.Exec(t.Context(), "ka", cmd, command.Streams{Out: &stdout, Err: &stderr})
	if err == nil && status != 0 {
		return fmt.Errorf("%s: exit status %d: %s%s", script, status, &stdout, &stderr)
	}

	return err
}

func expectError(t *testing.T, err error, want string) {
	t.Helper()

	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

// expectRefusal requires that no jail is admitted or started, and that the jail ka keeps running.
func expectRefusal(t *testing.T, d driver.Driver, want string) {
	t.Helper()

	expectError(t, d.CheckSandbox(t.Context(), driver.Sandbox{}), want)
	expectError(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: sleep}), want)
	shell(t, "pgrep -fx 'sleep 1234'")
}

// expectPreflight requires a part of a prerequisite's remedy, or with "" that the prerequisite is met.
func expectPreflight(t *testing.T, name, want string) {
	t.Helper()

	got, err := prerequisite(name, "/var/db/keel").Check(t.Context())
	if err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
		t.Errorf("%s: got %q, %v, want %q", name, got, err, want)
	}
}

func TestDriver_withCrun(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		shell(t, `cp /usr/bin/catatonit /root; rm -f /usr/*bin/runc /usr/bin/catatonit /usr/libexec/*/catatonit
			install -D /root/catatonit /usr/libexec/podman/catatonit`)

		expectPreflight(t, "test jail", "")
		if t.Failed() {
			return
		}

		importBusybox(t)
		testContract(t)
		t.Run("volumes", func(t *testing.T) { testVolumes(t, busybox) })
	})
}

func TestDriver_whileRuntimesComeAndGo(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		importBusybox(t)
		d := openClean(t)

		shell(t, "cp /usr/sbin/runc /root; rm /usr/*bin/runc")
		start(t, d, "ka")

		shell(t, "mv /root/runc /usr/sbin")
		must(t, runScript(t, d, "true"))

		start(t, d, "kb")
		shell(t, "runc --root /run/keel-jails/jails/kb/runc state main")

		shell(t, "rm /usr/bin/crun")
		expectError(t, runScript(t, d, "true"), "crun, which is no longer installed")
		must(t, d.Jails.Destroy(t.Context(), "kb"))
		must(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: []string{"sleep", "1234"}}))
		must(t, runScript(t, d, "true"))

		t.Run("too old", func(t *testing.T) {
			beforeRunc(t, "--help", "echo --detach; exit")
			expectRefusal(t, d, "runc is too old")
			expectPreflight(t, "runtime", "runc is too old")
		})

		shell(t, "rm /usr/sbin/runc")
		expectRefusal(t, d, "install the package runc or crun")
	})
}

func TestDriver_insideAUserNamespace(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true, UserNamespace: true}, func(t *testing.T) {
		for _, name := range []string{"cgroups", "test jail", "firewall"} {
			expectPreflight(t, name, "")
		}

		importBusybox(t)

		t.Run("an ordinary jail", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			must(t, runScript(t, d, "grep 65535 /proc/sys/net/ipv4/ping_group_range"))
			must(t, runScript(t, d, "rm -r /etc; mkdir /etc; test ! -e /etc/passwd"))
			expectError(t, d.CheckSandbox(t.Context(), driver.Sandbox{UserNamespace: true}), "set hostUsers: true")
		})

		if !t.Failed() {
			t.Run("volumes", func(t *testing.T) { testVolumes(t, busybox) })
		}
	})
}
