package linux_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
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
		must.NoError(t, runScript(t, d, "true"))

		start(t, d, "kb")
		shell(t, "runc --root /run/keel-jails/jails/kb/runc state main")

		shell(t, "rm /usr/bin/crun")
		expectError(t, runScript(t, d, "true"), "crun, which is no longer installed")
		must.NoError(t, d.Jails.Destroy(t.Context(), "kb"))
		must.NoError(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: []string{"sleep", "1234"}}))
		must.NoError(t, runScript(t, d, "true"))

		t.Run("too old", func(t *testing.T) {
			beforeRunc(t, "--help", "echo --detach; exit")
			expectRefusal(t, d, "runc is too old")
			expectPreflight(t, "runtime", "runc is too old")
		})

		shell(t, "rm /usr/sbin/runc")
		expectRefusal(t, d, "install the package runc or crun")
	})
}

func TestDriver_prefersACrunThatWorks(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		importBusybox(t)

		runsWith := func(jail, runtime string) {
			t.Helper()
			shell(t, fmt.Sprintf("%s --root /run/keel-jails/jails/%s/%[1]s state main | grep running", runtime, jail))
		}

		start(t, openClean(t), "ka")
		runsWith("ka", "runc")

		d := open(t, testCommand()...)

		t.Log("as in Debian 12 with hybrid cgroups, crun has all options, but starts nothing")
		shell(t, `printf '#!/bin/sh\ncase "$*" in *--help) exec /usr/bin/crun "$@"; esac\n' >/usr/local/bin/crun
			echo 'echo cgroups in hybrid mode not supported >&2; exit 1' >>/usr/local/bin/crun; chmod +x /usr/local/bin/crun`)

		expectPreflight(t, "test jail", "")
		start(t, d, "kb")
		runsWith("kb", "runc")

		t.Log("crun is upgraded, and its test resumes no paused jail")
		shell(t, "rm /usr/local/bin/crun")

		const isFrozen = "cd /sys/fs/cgroup; grep -rx 'FROZEN\\|frozen 1' --include=freezer.state --include=cgroup.events . | grep /ka/"

		must.NoError(t, d.Pause(t.Context(), []string{"ka"}, time.Minute, func(context.Context) error {
			start(t, d, "ka-b")
			shell(t, isFrozen)

			return nil
		}))
		runsWith("ka-b", "crun")

		t.Log("a jail stays with its runtime, also one whose record names none")
		shell(t, `sed -i 's/"runtime":"runc",//; s/,"runtime":"runc"//' /run/keel-jails/jails/ka/jail.json; ! grep runc /run/keel-jails/jails/ka/jail.json`)
		must.NoError(t, runScript(t, d, "true"))
		must.NoError(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: sleep}))
		runsWith("ka", "runc")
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

			must.NoError(t, runScript(t, d, "grep 65535 /proc/sys/net/ipv4/ping_group_range"))
			must.NoError(t, runScript(t, d, "rm -r /etc; mkdir /etc; test ! -e /etc/passwd"))
			expectError(t, d.CheckSandbox(t.Context(), driver.Sandbox{UserNamespace: true}), "set hostUsers: true")
		})

		if !t.Failed() {
			t.Run("volumes", func(t *testing.T) { testVolumes(t, busybox) })
		}
	})
}

func TestDriver_withLimitedCgroups(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		tree := shell(t, `cd /sys/fs/cgroup
			if [ -d memory ]; then
				umount --lazy memory; cd pids
			else
				echo cpu pids >/run/controllers; mount --bind /run/controllers cgroup.controllers
			fi
			pwd`)

		expectPreflight(t, "cgroups", "the memory limit is not enforced")
		importBusybox(t)

		d := openClean(t)
		start(t, d, "ka")
		must.NoError(t, d.Jails.SetLimits(t.Context(), "ka", driver.Limits{CPU: 50, Memory: 1 << 26, PIDs: 9}))

		if got, err := d.Jails.Limits(t.Context()); err != nil || got["ka"] != (driver.Limits{CPU: 50, PIDs: 9}) {
			t.Errorf("got %+v, %v", got, err)
		}

		if got := d.UnenforcedLimits; got.Memory == "" || got.String() != got.Memory {
			t.Errorf("not enforced: %q", got)
		}

		remedy := "mount -o remount,bind,rw " + tree

		shell(t, "mount -o remount,bind,ro "+tree)
		expectRefusal(t, d, remedy)
		expectPreflight(t, "test jail", remedy)

		shell(t, remedy)
		expectPreflight(t, "test jail", "")
	})
}

// Plain files stand in for AppArmor, and the runtime only checks what it is asked for.
func TestDriver_withAppArmor(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		importBusybox(t)

		d := openClean(t)
		start(t, d, "ka")

		shell(t, `rm -f /usr/sbin/apparmor_parser; cd /sys; mount -t tmpfs none module; mount -t tmpfs none kernel
			mkdir -p module/apparmor/parameters kernel/security/apparmor
			echo Y >module/apparmor/parameters/enabled; touch kernel/security/apparmor/profiles`)

		expectRefusal(t, d, "install the package apparmor")
		expectError(t, runScript(t, d, "true"), "install the package apparmor")

		shell(t, "echo 'keel-default (enforce)' >/sys/kernel/security/apparmor/profiles")
		beforeRunc(t, "--pid-file", `exec grep -q '"apparmorProfile":"keel-default"' "$2"/../exec*/*.json`)
		must.NoError(t, runScript(t, d, "true"))

		status, err := d.Jails.Exec(t.Context(), "ka", apart("true"), command.Streams{Out: io.Discard, Err: io.Discard})
		if status != 0 || err != nil {
			t.Errorf("a new container has no profile: %d, %v", status, err)
		}
	})
}
