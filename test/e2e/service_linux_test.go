package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// In one pass an agent in a pod writes a unit file, enables the unit and starts it. It
// checks scripts, sets a value of the host's network, and creates a user.
func TestDirAgent_managesAHostInOnePass(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	a.write("a-file", `  type: file
  params: {path: /etc/systemd/system/new.service, content: "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n"}
`)
	a.write("b-service", "  type: service\n  params: {unit: new, enabled: \"true\", active: \"true\"}\n")
	a.write("c-typo", "  type: service\n  params: {unit: nwe, enabled: \"true\"}\n")
	script := "  type: file\n  params: {path: /etc/%s.sh, content: %q, validate: sh -n %%s}\n"
	a.write("d-script", fmt.Sprintf(script, "good", "true"))
	a.write("e-script", fmt.Sprintf(script, "bad", "if"))
	a.write("f-sysctl", "  type: sysctl\n  params: {key: net.ipv4.ip_default_ttl, value: \"61\"}\n")
	a.write("g-user", "  type: user\n  params: {name: deploy, groups: sudo, authorizedKeys: \"\"}\n")
	a.write("h-user", "  type: user\n  params: {name: systemd-network, ensure: absent}\n")
	a.host.Exec(t, "systemd-run", "-q", "-p", "Type=exec", "--uid=systemd-network", "--unit=busy", "sleep", "infinity")
	agent, log := a.start("--once")
	if err := agent.Wait(); err == nil || !strings.Contains(log.String(), "systemd has no such unit") {
		t.Errorf("got %v, want an error that names the unit that is not there", err)
	}
	if !strings.Contains(log.String(), "Syntax error") {
		t.Error("the agent does not report what sh reports about a script")
	}
	if !strings.Contains(log.String(), "is currently used by process") {
		t.Error("the agent does not report why a user cannot be removed")
	}
	if is := a.host.Exec(t, "sh", "-c", "sysctl -n net.ipv4.ip_default_ttl; id -nG deploy; ls -d ~deploy"); is != "61\ndeploy sudo\n/home/deploy" {
		t.Errorf("the host has %q", is)
	}
	if is := a.host.Exec(t, "sh", "-c", "cd /etc && ls *.sh"); is != "good.sh" {
		t.Errorf("the scripts are %q, want only the one that sh accepts", is)
	}
	if is := a.host.Exec(t, "sh", "-c", "systemctl is-enabled new; systemctl is-active new"); is != "enabled\nactive" {
		t.Errorf("the unit is %q", is)
	}
	a.write("data", "  type: file\n  params: {path: /srv/data/file, content: managed}\n")
	a.start("--default-interval=10s")
	awaitOutput(t, a.host, "the agent runs", "cat /srv/data/file", "managed")
	a.host.Exec(t, "sh", "-ec", "systemctl disable --now new.service; mount -t tmpfs none /srv/data")
	awaitOutput(t, a.host, "the agent enables the unit and starts it again", "systemctl is-enabled new; systemctl is-active new", "enabled\nactive")
	awaitOutput(t, a.host, "the file is in what was mounted after the agent had started", "cat /srv/data/file", "managed")
}

// Two NodeConfigs in one pass need one reload. If a unit cannot be reloaded, the error
// comes before the file is written. A stopped unit stays stopped.
func TestDirAgent_reloadsARealService(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	spec := "  type: file\n  params: {path: /etc/%s.conf, content: new}\n  reload: [%s]\n"
	a.write("one", fmt.Sprintf(spec, "one", "reloads.service"))
	a.write("two", fmt.Sprintf(spec, "two", "reloads.service, forgotten.service"))
	before := invocation(t, a.host, "reloads.service")
	run := func(want ...string) {
		t.Helper()
		agent, log := a.start("--once")
		err := agent.Wait()
		for _, text := range want {
			if !strings.Contains(log.String(), text) {
				t.Errorf("got %v and\n%s\nwant %q", err, log, text)
			}
		}
	}
	reloads := func(want int) {
		t.Helper()
		if got := a.host.Exec(t, "sh", "-c", "cat /reloads 2>/dev/null | wc -l"); got != strconv.Itoa(want) {
			t.Errorf("%s reloads, want %d", got, want)
		}
	}
	run("changed   one", "changed   two", "forgotten.service is not running, so it is not reloaded")
	reloads(1)
	run("unchanged one", "unchanged two")
	reloads(1)
	if after := invocation(t, a.host, "reloads.service"); after != before {
		t.Error("the service was restarted")
	}

	a.write("three", fmt.Sprintf(spec, "three", "ok.service"))
	run("error     three", "systemd cannot reload ok.service (CanReload=no): list it in services")
	a.host.Exec(t, "test", "!", "-e", "/etc/three.conf")

	// A reload that fails is retried, also after systemd has read its unit files.
	a.write("three", "  type: file\n  params: {path: /etc/three.conf, content: new}\n")
	a.host.Exec(t, "sh", "-ec", "touch /bad; rm /etc/one.conf")
	run("error     one", "Job for reloads.service failed", "changed   three")
	a.host.Exec(t, "sh", "-ec", "systemctl daemon-reload; rm /bad")
	run("changed   one")
	reloads(2)

	// A masked unit does not prevent the change. Its reload stays pending.
	a.host.Exec(t, "sh", "-ec", "systemctl mask reloads.service; rm /etc/one.conf")
	for range 2 {
		run("it is masked and runs with its previous configuration")
		a.host.Exec(t, "test", "-e", "/etc/one.conf")
	}
	a.host.Exec(t, "systemctl", "unmask", "reloads.service")
	run("changed   one")
	reloads(3)
}
