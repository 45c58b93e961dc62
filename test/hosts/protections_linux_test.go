package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/parts"
)

const quick = "rollout: {minReadySeconds: 1, unhealthySeconds: 20}"

// file returns the fields of a spec with one file.
func file(path, content string) string {
	return fmt.Sprintf("type: file, params: {path: %s, content: %q}", path, content)
}

// startApp runs a service that fails without /etc/app.conf.
func (h *host) startApp() {
	h.write("/etc/systemd/system/app.service", "[Service]\nExecStart=sh -c '. /etc/app.conf; exec sleep infinity'\n")
	h.must("systemctl daemon-reload; systemctl restart app")
}

// An entryPoint prepares the removal of a file that Keel has created, and returns the command for it.
type entryPoint func(h *host, path, options string) (line string)

func declaring(line string) entryPoint {
	return func(h *host, path, options string) string {
		h.declare("x", "{"+options+"type: file, params: {ensure: absent, path: "+path+"}}")
		return line
	}
}

func dropping(line string) entryPoint {
	return func(h *host, _, options string) string {
		h.declare("x", "{prune: true, "+options+"type: directory, params: {path: /srv}}")
		return line
	}
}

func running(line string) entryPoint { return func(*host, string, string) string { return line } }

// TestEntryPoints removes a file in each way that there is: one that nobody needs, the administrator's keys, and
// the configuration of a service.
func TestEntryPoints(t *testing.T) {
	t.Parallel()

	h := bootHost(t)

	ofInstance := func(line string) entryPoint {
		return func(h *host, path, _ string) string {
			h.write(instance, "{version: 1, users: {"+strings.Split(path, "/")[2]+": {authorized_keys: []}}}")
			return line
		}
	}

	for name, prepare := range map[string]entryPoint{
		"apply":                declaring("apply -f " + documents),
		"agent":                declaring(agent),
		"pruning in apply":     dropping("apply -f " + documents),
		"pruning in the agent": dropping(agent),
		"node prune":           running("node prune x"),
		"undo":                 running("undo 1"),
		"Instance, spec apply": ofInstance(specApply),
		"Instance, apply":      ofInstance("apply -f " + instance),
	} {
		t.Run(name, func(t *testing.T) {
			h.t = t

			removal := func(path, content, options string) string {
				h.must("id dana || useradd -m dana; rm -rf /var/lib/keel " + path)
				h.expect("apply -f "+h.declare("x", "{prune: true, "+options+file(path, content)+"}"), 0)

				return prepare(h, path, options)
			}

			checkHistory(h, removal(keysOf("dana"), hosttest.Key(1), ""))
			checkGuard(h, removal(keysOf("admin"), hosttest.Key(0), ""))

			if !strings.HasPrefix(name, "Instance") { // which has no rollout
				h.write("/etc/app.conf", ":")
				h.startApp()
				checkCheckedApply(h, removal("/etc/app.conf", ":", "services: [app], "+quick+", "))
			}
		})
	}
}

func checkHistory(h *host, line string) {
	dana := login{user: "dana", key: 1}

	h.expect(line+" --dry-run", 0)
	h.expect(line, 0)
	h.expect("history "+keysOf("dana"), 0, "change 2: keel "+strings.Fields(line)[0], "-"+hosttest.Key(1))

	if h.admits(dana) {
		h.t.Fatalf("dana still logs in")
	}

	h.expect("undo 2", 0)

	if !h.admits(dana) {
		h.t.Fatalf("dana does not log in after the undo")
	}
}

func checkGuard(h *host, line string) {
	for _, flag := range []string{" --dry-run", ""} {
		h.expect(line+flag, 16, "admin is the last administrator")
		h.expectAdministrator()
	}

	if line == agent {
		return // nobody is there to confirm
	}

	h.expect(line+" --confirm-within 2s", 0, "not confirmed")
	h.awaitWatchdogs()
	h.expectAdministrator()
	h.expect("history 2", 0, "rolled back", "-"+hosttest.Key(0))
}

func checkCheckedApply(h *host, line string) {
	h.expect(line, 16, "rolled back")
	h.must("test -e /etc/app.conf; systemctl is-active app")
	h.expect("history 2", 0, "rolled back")
}

func TestGuard_whicheverHandlerCausesIt(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	script := func(text string) string {
		return fmt.Sprintf("type: command, params: {command: %q, creates: /done}", text+"; touch /done")
	}

	for spec, isForeseen := range map[string]bool{
		"type: user, params: {name: admin, shell: /usr/sbin/nologin}":                          true,
		"type: user, params: {name: admin, ensure: absent}":                                    true,
		"type: group, params: {name: sudo, ensure: absent}":                                    true,
		"type: line, params: {path: /etc/ssh/sshd_config, line: DenyUsers admin}":              true,
		"type: directory, params: {path: /etc/sudoers.d, purge: 'true'}":                       true,
		"type: directory, params: {path: /home/admin, mode: '0777'}":                           true,
		"type: permissions, params: {path: /etc/sudoers.d/*, mode: '0666'}":                    true,
		"type: link, params: {path: /etc/sudoers.d/admins, target: /etc/issue, force: 'true'}": true,
		"type: service, params: {unit: ssh, active: 'false'}":                                  true,
		"type: service, params: {unit: ssh, enabled: 'false'}":                                 true,
		"type: package, params: {name: sudo, ensure: absent}":                                  true,
		"type: mount, params: {path: /home/admin, source: /opt, fstype: none, options: bind}":  false,
		"type: permissions, params: {path: /etc/ssh/*, mode: '0644'}":                          false,
		"type: directory, params: {path: /home, mode: '0700'}":                                 true,
		file("/etc/sudoers.d/admins", "admin ALL=(ALL) NOPASSWD: TYPO: ALL\n"):                 false,
		file("/etc/sudoers.d/dana", "dana ALL=(ALL) NOPASSWD ALL\n"):                           false,
		file("/etc/nologin", ""):              true,
		file(allowUsers, "MaxAuthTries 1O\n"): false,
		file(allowUsers, "MaxAuthTries 1O\n") + ", services: [ssh.service], rollout: {}": false,
		file(allowUsers, "ListenAddress 203.0.113.1\n") + ", services: [ssh.service]":    false,
		script("gpasswd -d admin sudo"):                                           false,
		script("chage -E 1 admin"):                                                false,
		script("rm -r /home/admin/.ssh"):                                          false,
		script("echo DenyUsers admin >" + allowUsers + "; systemctl restart ssh"): false,
		script("systemctl disable --now ssh"):                                     false,
	} {
		t.Log(spec)
		h.must("rm -f /done; systemctl reset-failed; loginctl terminate-user admin || true")
		line := "apply -f " + h.declare("x", "{"+spec+"}")

		if isForeseen {
			h.expect(line+" --dry-run", 16, "administrator")
		}

		t.Log(h.expect(line, 16))
		h.expectAdministrator()
		h.must("sshd -t; systemctl is-enabled ssh; pwck -qr; grpck -r")
	}

	// A key is rotated by editing its line.
	h.write(keysOf("admin"), "")

	for _, key := range []int{2, 0} {
		const spec = "{prune: true, type: line, params: {path: %s, line: %s}}"
		h.expect("apply -f "+h.declare("key", fmt.Sprintf(spec, keysOf("admin"), strings.TrimSpace(hosttest.Key(key)))), 0)
	}

	if h.expectAdministrator(); h.admits(login{user: "admin", key: 2}) {
		t.Error("the old key still works")
	}

	// The second document provides the administrator that the first one needs.
	h.declare("x", "{type: user, params: {name: admin, groups: ''}}")
	h.declare("z", fmt.Sprintf("{type: user, params: {name: dana, groups: sudo, authorizedKeys: %q}}", hosttest.Key(1)))
	h.expect("apply --dry-run -f "+documents, 0)
	h.expect("apply -f "+documents, 0)

	h.expect("apply -f "+h.declare("z", "{allowLockout: true, type: user, params: {name: dana, groups: ''}}"), 0, "last administrator")
}

func TestCheckedApply_survivesItsCommand(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.write("/etc/app.conf", ":")
	h.startApp()

	line := "apply -f " + h.declare("x", "{services: [app], rollout: {minReadySeconds: 600, unhealthySeconds: 5}, "+file("/etc/app.conf", "touch /read")+"}")

	for _, fault := range []func(){
		func() { h.must("rm -r /var/lib/keel/history /etc/keel/keel.yaml; pkill -KILL -x keel") },
		func() { h.must("pkill -INT -x keel") },
		h.reboot,
	} {
		h.must("rm -f /read; systemd-run --collect keel " + line)
		h.await("test -e /read")
		fault()

		h.awaitWatchdogs()
		h.must("grep -x : /etc/app.conf; systemctl is-active app")
	}

	h.expect("undo", 0, "nothing to undo")
}

func TestUndo_afterARetryAndOtherPeoplesChanges(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.write(instance, fmt.Sprintf("{version: 1, users: {admin: {authorized_keys: [%q]}, dana: {groups: [adm]}, zoe: {groups: [missing]}}}",
		strings.TrimSpace(hosttest.Key(1))))

	h.expect(specApply, 16, "keel undo 1")
	h.expect(specApply, 16, "keel undo 1")
	h.must("useradd -G adm -p '$y$erin' erin")

	h.expect("undo", 0, "remove user dana")
	h.expectAdministrator()
	h.must(`! id dana && test ! -e /home/dana; grep -F 'erin:$y$erin' /etc/shadow; id erin | grep adm; pwck -qr; grpck -r`)
}

func TestHistory_onAFullDisk(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.must("mkdir -p /var/lib/keel; mount -t tmpfs -o mode=755,size=1m none /var/lib/keel; echo old >/etc/motd")
	h.expect("apply -f "+h.declare("x", "{"+file("/etc/motd", "first")+"}"), 0)

	h.must("cat /dev/zero >/var/lib/keel/filler || true")
	h.expect("apply -f "+h.declare("x", "{"+file("/etc/motd", "second")+"}"), 16, "no space left")
	h.expect("undo", 16, "no space left")
	h.expect("history 1", 0, "+first")

	h.must("grep first /etc/motd; rm /var/lib/keel/filler")
	h.expect("undo", 0)
	h.must("grep old /etc/motd")
}

func TestHistory_ofCommandsAtTheSameTime(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	for _, name := range names {
		h.declare(name, "{type: line, params: {path: /etc/hosts, line: 192.0.2.9 "+name+"}}")
	}

	h.must("cp /etc/hosts /hosts; ls " + documents + "/* | xargs -P 3 -n 1 keel apply -f")
	h.must("seq 3 | xargs -P 3 -n 1 keel undo; cmp /etc/hosts /hosts")
}

func TestUndo_afterARenameOrPruning(t *testing.T) {
	parts.Need(t, "root", "services-root")

	const database = "{resources: [{name: db, type: command, params: {command: mkdir /db, creates: /db, undo: rm -r /db}}]}"

	h := newScratchHost(t)
	h.expect("apply -f "+h.declare("old", database), 0)
	h.expect("apply -f "+h.declare("new", database), 0)
	h.expect("node prune old", 0)
	h.expect("undo 1", 16, "NodeConfig new declares it")
	h.must("test -d /db")

	// What an undo brings back is owned again.
	for _, path := range []string{"/etc/sudoers.d/dana", "/etc/one", "/etc/two"} {
		h.expect("apply -f "+h.declare("x", "{prune: true, "+file(path, "")+"}"), 0)
	}

	h.expect("undo 3", 0, "restore /etc/sudoers.d/dana")
	h.expect("apply -f "+documents+"/x.yaml", 0)
	h.must("test ! -e /etc/sudoers.d/dana")
}

func TestConfirm_killedDuringAScriptThatLocksOut(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	script := "usermod -s /bin/false admin; rm -r /home/admin/.ssh; pkill -KILL -x keel"
	file := h.declare("a", "{type: command, params: {creates: /never, command: '"+script+"'}}")

	if out, code := h.keel("apply --confirm-within 1h -f " + file); code == 0 || h.admits(login{user: "admin"}) {
		t.Fatalf("the script has not locked out: exit %d\n%s", code, out)
	}

	h.reboot()
	h.awaitWatchdogs()
	h.expectAdministrator()
}
