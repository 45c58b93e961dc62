package hosts

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
	"github.com/tlspu/keel/test/support/must"
)

func bootForNights(t *testing.T, script string) *host {
	h := bootForPatching(t, script)
	h.write("/etc/keel/keel.yaml", "upgrade: {stability-window: 1s}")

	for _, unit := range []string{"keel-upgrade.service", "keel-upgrade.timer"} {
		text := string(must.Get(os.ReadFile("../../deploy/systemd/" + unit)))
		h.write("/etc/systemd/system/"+unit, strings.ReplaceAll(text, "/usr/local/bin/keel", "/usr/bin/keel"))
	}

	return h
}

func (h *host) night(wantCode int) {
	h.t.Helper()

	if out, code := h.sh("systemctl start keel-upgrade || { journalctl -o cat -u keel-upgrade; false; }"); code != wantCode {
		h.t.Fatalf("the night ends with %d:\n%s", code, out)
	}
}

// TestPatching_everyNight follows the guide. Its runs are on one day, and each begins with the index of the one before.
func TestPatching_everyNight(t *testing.T) {
	h := bootForNights(t, `engine 1.1; offer tool 1.1; offer flaky 1.1; offer aaa 1.1; install_now engine tool flaky aaa
		unit db ExecStart=engine; offer tool 1.2; suite=test-security engine 1.2; refresh`)

	guide := doctest.Section(t, "docs/patching.md", "Patch every night")
	h.must(guide.Code(t, "sh") + "\nsystemctl is-active keel-upgrade.timer")

	h.expect("upgrade --all-updates --dry-run", 0, "packages.engine: 1.1 -> 1.2; a security update", "packages.tool: 1.1 -> 1.2\n")
	h.night(0)
	h.expectVersions("engine=1.2 tool=1.1")
	h.expect("status", 0)

	t.Log("One update breaks a service and one has a failing script. Neither holds back the others.")
	h.patching("suite=test-security; offer aaa 1.2; engine 1.3 'exit 1'; offer tool 1.3; script postinst false; offer flaky 1.2")
	h.night(1)
	h.expectVersions("aaa=1.2 engine=1.2 flaky=1.1 tool=1.3")
	h.must("systemctl is-active db; ! journalctl -u keel-upgrade | grep 'keel undo'")
	h.must("journalctl -u keel-upgrade | grep 'not updated: engine, flaky$'")

	h.expect("apply -f "+h.declare("motd", "{"+file("/etc/motd", "later")+"}"), 0)
	h.expect("status", 14, "engine 1.2 -> 1.3 (its upgrade has failed", "apt-mark hold flaky engine\n", "The nightly upgrade has failed")

	t.Log("The next night causes no outage, and still installs what is new.")
	h.patching("suite=test-security; conffile /etc/aaa.conf 1; offer aaa 1.3")

	db := h.invocation("db")
	h.night(1)
	h.expectVersions("aaa=1.3 engine=1.2 flaky=1.1")
	h.expect("status", 14, "engine 1.2 -> 1.3 (1.3 has failed before")

	if h.invocation("db") != db {
		t.Error("the broken version was tried again")
	}

	h.patching("echo mine >/etc/aaa.conf; suite=test-security; conffile /etc/aaa.conf 2; offer aaa 1.4")
	h.expect("upgrade", 16, "kept your changes to /etc/aaa.conf", "not updated: engine, flaky")
	h.expect("upgrade --retry-broken", 16, "trying engine alone")

	t.Log("One gets a fix, and the other is excluded.")
	h.patching("suite=test-security engine 1.4")
	h.write("/etc/keel/upgrade.yaml", strings.Replace(guide.Code(t, "yaml"), "postgresql-*", "flaky", 1))
	h.expect("upgrade", 0)
	h.expectVersions("engine=1.4 flaky=1.1")
	h.expect("status", 0)

	t.Log("A mistake in the file is a problem.")
	h.write("/etc/keel/upgrade.yaml", strings.Replace(guide.Code(t, "yaml"), "upgrade:", "update:", 1))
	h.night(1)
	h.expect("status", 14, "The nightly upgrade has failed")
	h.expect("upgrade", 3, "exactly one resource must have the parameter upgrade")
}

func TestPatching_aNightStopsIfNoPackageIsTheCause(t *testing.T) {
	h := bootForNights(t, `for p in a b c d; do offer p-$p 1.1; install_now p-$p; suite=test-security offer p-$p 1.2; done; refresh
		unit db "ExecStartPre=sh -c '! grep -qr 1.2 /usr/share/p-?'\nExecStart=sleep infinity"
		echo 'DPkg::Post-Invoke {"systemctl restart db || true";};' >/etc/apt/apt.conf.d/hook`)

	if out := h.expect("upgrade", 16, "trying p-c alone (3 of 4)", "failed in the same way"); strings.Contains(out, "p-d alone") {
		t.Errorf("it goes on:\n%s", out)
	}
}

func TestPatching_aNightStopsOnADamagedHost(t *testing.T) {
	h := bootForNights(t, `engine 1.1; offer tool 1.1; offer aaa 1.1; install_now engine tool aaa; unit db ExecStart=engine
		suite=test-security; offer aaa 1.2; offer tool 1.2; engine 1.2 'exit 1'; refresh
		mkdir /etc/systemd/system/db.service.d; printf '[Service]\nExecStartPre=test ! -e /run/migrated\n' >/etc/systemd/system/db.service.d/a.conf
		systemctl daemon-reload; echo 'DPkg::Post-Invoke {"touch /run/migrated";};' >/etc/apt/apt.conf.d/hook`)

	if out := h.expect("upgrade", 16); strings.Contains(out, "alone") {
		t.Errorf("it goes on, although the rollback has not brought the service back:\n%s", out)
	}
}

func TestPatching_aNightSchedulesAReboot(t *testing.T) {
	h := bootForNights(t, `offer tool 1.1; install_now tool; refresh
		printf '#!/bin/sh\necho "$@" >>/run/shutdowns\n' >/usr/local/sbin/shutdown; chmod +x /usr/local/sbin/shutdown`)

	h.expect("upgrade --reboot-at four", 1, "such as 04:00")
	h.expect("upgrade --reboot-at 04:00", 0)

	h.patching("touch /run/reboot-required; script postinst false; suite=test-security offer tool 1.2; refresh")
	h.expect("upgrade --reboot-at 04:00", 16)

	h.patching("suite=test-security offer tool 1.3")
	h.expect("upgrade", 0)
	h.must("test ! -e /run/shutdowns")

	h.expect("upgrade --reboot-at 04:00", 0, "scheduled a reboot")

	if got := strings.TrimSpace(h.must("cat /run/shutdowns")); got != "-r 04:00" {
		t.Errorf("shutdown got the arguments %q", got)
	}
}

func TestPatching_reportsAServiceThatFailsAtTheNextBoot(t *testing.T) {
	h := bootForNights(t, `engine 1.1; install_now engine; unit db ExecStart=engine; touch /run/first-boot
		suite=test-security engine 1.2 'test -e /run/first-boot'; refresh`)

	h.expect("upgrade", 0)
	h.expect("status", 0)

	h.must("rm /run/first-boot; systemctl restart db || true") // as a boot does
	h.await("systemctl is-failed db")
	h.expect("upgrade", 0, "there is no update to install")
	h.expect("status", 14, "Service db.service has failed", "keel undo 1")

	h.expect("undo 1", 0)
	h.must("systemctl is-active db")
	h.expect("status", 0)
}
