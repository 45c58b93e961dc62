package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
)

// apt runs a shell script on a host, after the one that publishes packages.
func apt(t testing.TB, h *machine.Host, script string) string {
	t.Helper()
	publish, err := os.ReadFile("../../plugins/packages/testdata/apt.sh")
	if err != nil {
		t.Fatal(err)
	}
	return h.Exec(t, "sh", "-euc", string(publish)+script)
}

func (a *dirAgent) apt(script string) string { return apt(a, a.host, script) }

// An agent in a pod manages packages of a booted host while other programs do the same.
func TestDirAgent_packages(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	// dpkg runs the old postrm after it has unpacked the new files, while it still has the
	// old ones.
	a.apt(`mkdir -p /srv/scripts
printf '#!/bin/sh\n[ "$1" != upgrade ] || { echo >/run/inside; read go </run/go; }\n' >/srv/scripts/postrm
chmod 755 /srv/scripts/postrm
publish keel-slow 1; publish keel-slow 2; publish keel-tool 1
before='touch /run/late; sleep 20' publish keel-late 1
mkfifo /run/inside /run/go; apt-get -q update; apt-get -q -y install keel-slow=1-1`)

	// The container runtime kills all processes of the pod while dpkg unpacks a package.
	// dpkg completes, other NodeConfigs do not wait for it, and the restart still happens.
	t.Run("killed in the middle of an unpack", func(t *testing.T) {
		before := invocation(t, a.host, "ok.service")
		a.write("slow", "  type: package\n  params: {name: keel-slow, version: 2-1}\n  services: [ok.service]\n")
		agent, log := a.start()
		a.apt("read inside </run/inside; ls /usr/share/keel-slow/version.dpkg-tmp")
		if err := agent.KillAll(); err != nil {
			t.Fatalf("%v\n%s", err, log)
		}
		a.write("motd", "  type: file\n  params: {path: /etc/motd, content: new}\n")
		agent, log = a.start()
		await.Until(t, "another NodeConfig is applied", func() bool { return a.status("motd").LastResult == "success" })
		if got := a.host.Exec(t, "systemctl", "show", "--value", "-p", "ActiveState", "keel-packages.service"); got != "active" {
			t.Errorf("the transaction is %s\n%s", got, log)
		}
		a.apt("echo go >/run/go")
		await.Until(t, "the package is installed", func() bool { return a.status("slow").LastResult == "success" })
		if got := a.apt("dpkg-query -W -f '${db:Status-Abbrev}' keel-slow; cat /usr/share/keel-slow/*; dpkg --audit"); got != "ii 2" {
			t.Errorf("dpkg reports %q", got)
		}
		if invocation(t, a.host, "ok.service") == before {
			t.Error("the service was not restarted")
		}
		if err := agent.KillAll(); err != nil {
			t.Error(err)
		}
	})

	// While a killed agent's transaction is still running, the installed version is about
	// to change. An edit that declares that version must not be reported as a success.
	t.Run("edited while a transaction continues", func(t *testing.T) {
		const hook = "/etc/apt/apt.conf.d/99hook"
		a.apt("echo 'DPkg::Pre-Invoke {\"echo >/run/inside; read go </run/go\"};' >" + hook)
		a.write("tool", "  type: package\n  params: {name: keel-tool}\n")
		agent, log := a.start()
		a.apt("read inside </run/inside; rm " + hook)
		if err := agent.KillAll(); err != nil {
			t.Fatalf("%v\n%s", err, log)
		}
		a.write("tool", "  type: package\n  params: {name: keel-tool, ensure: absent}\n")
		a.write("motd", "  type: file\n  params: {path: /etc/motd, content: newer}\n")
		agent, log = a.start()
		await.Until(t, "the agent has run", func() bool { return a.host.Exec(t, "cat", "/etc/motd") == "newer" })
		var diff bytes.Buffer
		cmd := exec.Command("/usr/bin/keel", "diff", "--root=/host", "-f", "/etc/keel/nodeconfigs/tool.yaml")
		cmd.Stdout, cmd.Stderr = &diff, &diff
		if err := a.host.Start(t, a.pod, cmd).Wait(); err == nil || !strings.Contains(diff.String(), "unit keel-packages.service still runs") {
			t.Errorf("keel diff: %v\n%s", err, &diff)
		}
		a.apt("echo go >/run/go; while systemctl is-active --quiet keel-packages; do sleep 0.1; done")
		await.Until(t, "the status claims success", func() bool { return a.status("tool").LastResult == "success" })
		if got := a.apt("dpkg-query -W -f '${db:Status-Abbrev}' keel-tool || true"); got != "" && got != "un " {
			t.Errorf("dpkg reports %q\n%s", got, log)
		}
		if err := agent.KillAll(); err != nil {
			t.Error(err)
		}
	})

	t.Run("a lock that is held for 20 s", func(t *testing.T) {
		a.apt("systemd-run -q --unit=admin apt-get -y install keel-late")
		await.Until(t, "apt-get has the lock", func() bool {
			_, err := os.Stat(filepath.Join(a.host.Root(), "run/late"))
			return err == nil
		})
		a.write("tool", "  type: package\n  params: {name: keel-tool}\n")
		var log bytes.Buffer
		cmd := exec.Command("/usr/bin/keel", "apply", "--root=/host", "-f", "/etc/keel/nodeconfigs/tool.yaml")
		cmd.Stdout, cmd.Stderr = &log, &log
		err := a.host.Start(t, a.pod, cmd).Wait()
		for _, want := range []string{"Waiting: tool: the package manager is locked: process ", "changed   tool\n"} {
			if err != nil || !strings.Contains(log.String(), want) {
				t.Errorf("got %v and %s, want %s", err, &log, want)
			}
		}
	})
}
