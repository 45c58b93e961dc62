package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
)

// A server is a real service with one configuration file. Version 1 of that file was there before Keel, version 2 works
// too, and version 3 breaks the service.
type server struct {
	install string
	unit    string
	file    string
	// template is the text of the file, and values has its parameter for each version.
	template string
	values   [3]string
	// client is a script that prints the version that the service uses, or nothing.
	client string
	// obstruct keeps version 1 from working again, and clear removes that obstacle.
	obstruct string
	clear    string
}

func webServer(name, file, template string) server {
	return server{
		install:  name,
		unit:     name,
		file:     file,
		template: template,
		values:   [3]string{"8001", "8002", "22"},
		client:   `for v in 1 2; do ! curl -so /dev/null -m 2 127.0.0.1:800$v || printf $v; done`,
		obstruct: "for try in $(seq 100); do ! systemctl restart squatter.socket || break; sleep 0.1; done",
		clear:    "systemctl stop squatter.socket",
	}
}

func servers() map[string]server {
	return map[string]server{
		"nginx":  webServer("nginx", "/etc/nginx/sites-available/default", "server { listen %s; return 200; }\n"),
		"apache": webServer("apache2", "/etc/apache2/ports.conf", "Listen %s\n"),
		"haproxy": webServer("haproxy", "/etc/haproxy/haproxy.cfg",
			"frontend web\n mode http\n timeout client 1s\n bind :%s\n http-request return status 200\n"),
		"postgresql": {
			install:  "postgresql",
			unit:     "postgresql",
			file:     "/etc/postgresql/17/main/conf.d/site.conf",
			template: "work_mem = %s\n",
			values:   [3]string{"1MB", "2MB", "3MX"},
			client:   `sudo -iu postgres psql -tAc 'show work_mem' 2>/dev/null | tr -dc 0-9`,
			obstruct: "chmod 777 /var/lib/postgresql/17/main; systemctl restart postgresql@17-main || true",
			clear:    "chmod 700 /var/lib/postgresql/17/main",
		},
		"timer": {
			unit:     "job.timer",
			file:     "/etc/systemd/system/job.timer",
			template: "[Timer]\nAccuracySec=10ms\n%s\n[Install]\nWantedBy=timers.target\n",
			values:   [3]string{"OnCalendar=*:*:*\nUnit=job@1.service", "OnCalendar=*:*:*\nUnit=job@2.service", "OnCalendar=dayly"},
			client:   `rm -f /run/job; for try in $(seq 30); do ! cat /run/job 2>/dev/null || break; sleep 0.1; done`,
			obstruct: "mkdir -p /run/systemd/system/job.timer.d; printf '[Unit]\\nAssertPathExists=/none' >/run/systemd/system/job.timer.d/a.conf",
			clear:    "rm /run/systemd/system/job.timer.d/a.conf; systemctl daemon-reload",
		},
	}
}

// A cell is one combination of a service, the field of the spec that lists the service, and a way back.
type cell struct {
	*host
	server

	field string
	way   string
}

func (s server) text(version int) string { return fmt.Sprintf(s.template, s.values[version-1]) }

func bootServer(t *testing.T, s server) *host {
	h := bootRoot(t, "server-root")

	h.write("/etc/systemd/system/squatter.socket", "[Socket]\nListenStream=0.0.0.0:8001\nAccept=yes\n")
	h.write("/etc/systemd/system/squatter@.service", "[Service]\nExecStart=true\n")
	h.write("/etc/systemd/system/job@.service", "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=sh -c 'printf %i >/run/.job; mv /run/.job /run/job'\n")
	h.must("apt-get -qq -y install --no-install-recommends " + s.install)

	h.write(s.file, s.text(1))
	h.write("/client", s.client)
	h.write("/obstruct", s.obstruct)
	h.must("systemctl daemon-reload; systemctl enable " + s.unit + "; systemctl restart " + s.unit)

	return h
}

// goBack changes the file to a version, runs a script, and takes the way back. It reports whether Keel claims success.
// Except for the way "rollback", it turns the automatic rollback off, which would leave nothing to go back from.
func (c cell) goBack(version int, script string) (succeeded bool) {
	spec := fmt.Sprintf("prune: true, %s: [%s], %s", c.field, c.unit, file(c.file, c.text(version)))

	switch c.way {
	case "undo", "node prune x":
		out, _ := c.keel("apply --skip-rollout -f " + c.declare("x", "{"+spec+"}"))
		c.t.Log(out)
		c.must(script)

		out, code := c.keel(strings.Replace(c.way, "prune", "prune --skip-rollout", 1))
		c.t.Log(out)

		return code == 0
	case "rollback":
		// The script must run between the restart and the rollback, as a resource after the restart does.
		const fails = "{type: restart}, {type: command, name: fails, params: {command: %q, unless: 'false', undo: ':'}}"

		spec = fmt.Sprintf("{rollout: {unhealthySeconds: 120, minReadySeconds: 1}, %s: [%s], resources: [{%s}, "+fails+"]}", c.field, c.unit, file(c.file, c.text(version)), script+"; false")

		out := c.expect("apply -f "+c.declare("x", spec), 16)
		c.t.Log(out)

		return strings.Contains(out, "rolled back")
	default:
		out, _ := c.keel("apply --skip-rollout --confirm-within 8s -f " + c.declare("x", "{"+spec+"}") +
			" && systemctl kill -s STOP keel-confirm-rollback || systemctl kill -s STOP keel-confirm-rollback")
		c.t.Log(out)
		c.must(script + "; systemctl kill -s CONT keel-confirm-rollback")
		c.awaitWatchdogs()

		return strings.Contains(c.expect("confirm", 16, "too late"), "rolled back")
	}
}

// expectAgreement checks that Keel's claim, keel status and the client all say what is wanted.
func (c cell) expectAgreement(claim, want bool) {
	c.t.Helper()

	// A former worker process may answer for a moment.
	if want {
		await.Until(c.t, "the client sees version 1", func() bool { return c.must("sh /client") == "1" })
	}

	version := c.must("sh /client")
	status, code := c.keel("status")

	// After an automatic rollback, keel status still names the change that has failed.
	isHealthy := code == 0 || (strings.Contains(status, "x: rolled back") && !strings.Contains(status, "pending"))

	if claim != want || isHealthy != want || (version == "1") != want {
		c.t.Fatalf("want %t, but Keel claims %t, the client sees version %q, and keel status says:\n%s", want, claim, version, status)
	}
}

func TestWayBack(t *testing.T) {
	t.Parallel()

	isSample := os.Getenv("KEEL_TEST_SAMPLE") != ""
	fields := []string{"reload", "services"}

	if isSample {
		fields = fields[:1]
	}

	for name, s := range servers() {
		if isSample && name != "apache" {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			h := bootServer(t, s)

			for _, field := range fields {
				for _, way := range []string{"undo", "rollback", "expired confirmation", "node prune x"} {
					passed := t.Run(field+"/"+way, func(t *testing.T) {
						h.t = t
						cell{host: h, server: s, field: field, way: way}.check()
					})
					if !passed {
						return // the next cell needs a working service
					}
				}
			}
		})
	}
}

func (c cell) check() {
	if c.unit == "job.timer" && c.field == "reload" { // systemd cannot reload a timer
		c.expect("apply -f "+c.declare("x", "{reload: [job.timer], "+file(c.file, c.text(2))+"}"), 16, "list it in services")
		return
	}

	// PostgreSQL ignores a bad file until its next start.
	crash := ":"
	if c.unit == "postgresql" {
		crash = "systemctl restart postgresql@17-main || true"
	}

	c.expectAgreement(c.goBack(3, crash), true)
	c.expectAgreement(c.goBack(2, "sh /obstruct"), false)

	// Do what keel status advises.
	c.must(c.clear)

	status := c.expect("status", 14)
	c.t.Log(status)

	again := c.way
	if c.way != "node prune x" {
		_, advice, _ := strings.Cut(status, "keel undo ")
		again = "undo " + strings.Fields(advice)[0]
	}

	c.await("keel " + again) // pruning reports a crash-looping unit once more
	c.expectAgreement(true, true)
}

func TestWayBack_leavesAUnitThatItDidNotStop(t *testing.T) {
	t.Parallel()

	s := servers()["nginx"]
	h := bootServer(t, s)
	c := cell{host: h, server: s}

	for _, c.field = range []string{"services", "reload"} {
		for _, c.way = range []string{"undo", "node prune x"} {
			h.must("systemctl restart nginx")

			if !c.goBack(2, "systemctl stop nginx") || h.must("sh /client") != "" {
				t.Fatalf("%s under %s has failed, or has started a unit that somebody has stopped", c.way, c.field)
			}

			h.expect("status", 0)
		}
	}

	// The unit was down before Keel came, and cannot start.
	h.write("/etc/nginx/conf.d/typo.conf", "typo;")
	h.must("! systemctl restart nginx; rm -r /var/lib/keel")

	for _, c.field = range []string{"services", "reload"} {
		for _, c.way = range []string{"undo", "rollback", "expired confirmation", "node prune x"} {
			if !c.goBack(2, ":") || h.read(s.file) != s.text(1) {
				t.Fatalf("%s under %s has failed", c.way, c.field)
			}
		}

		h.expect("status", 0)
	}
}

func TestWayBack_ofSeveralDocuments(t *testing.T) {
	t.Parallel()

	const rollout = "rollout: {minReadySeconds: 1, unhealthySeconds: 5, healthChecks: ['test -e %s']}"

	for _, way := range []string{"undo", "expired confirmation"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()

			h := bootHost(t)

			// goBack applies two documents, of which the second checks that a file exists. It then runs a script.
			goBack := func(checked, script string) (output string) {
				h.declare("a", "{"+file("/etc/a", "a")+"}")
				h.declare("b", "{"+file("/etc/b", "b")+", "+fmt.Sprintf(rollout, checked)+"}")

				if way == "undo" {
					h.expect("apply -f "+documents, 0)
					h.must(script)
					output, _ = h.keel("undo")

					return output
				}

				h.expect("apply --confirm-within 8s -f "+documents+" && systemctl kill -s STOP keel-confirm-rollback", 0)
				h.must(script + "; systemctl kill -s CONT keel-confirm-rollback")
				h.awaitWatchdogs()

				return h.expect("confirm", 16, "too late")
			}

			if out := goBack("/etc/a", ":"); strings.Contains(out, "healthChecks") {
				t.Errorf("the check needs the first document, so it cannot pass any more:\n%s", out)
			}

			h.must("test ! -e /etc/a; test ! -e /etc/b; touch /run/healthy")

			if out := goBack("/run/healthy", "rm /run/healthy"); !strings.Contains(out, "still failing: healthChecks[0] of b") {
				t.Fatalf("the check passed before the command, and fails now:\n%s", out)
			}

			// The user accepts that, as the message of an undo advises.
			_, advice, _ := strings.Cut(h.expect("status", 14), "keel undo ")
			h.expect("undo --skip-rollout "+strings.Fields(advice)[0], 0)
			h.expect("status", 0)
		})
	}
}

func TestUndo_afterARetryThatStartsTheService(t *testing.T) {
	t.Parallel()

	s := servers()["nginx"]
	h := bootServer(t, s)

	line := "apply --skip-rollout -f " + h.declare("x", "{services: [nginx], "+resources(file(s.file, s.text(3)), "type: service, params: {unit: nginx, active: 'true'}")+"}")

	h.expect(line, 16, "keel undo 1")
	h.expect(line, 16, "keel undo 1")
	h.expect("undo 1", 0)
	h.must(`[ "$(sh /client)" = 1 ]`)

	// A drop-in for all slices of users is no unit with a bad setting.
	h.expect("apply -f "+h.declare("x", "{"+file("/etc/systemd/system/user-.slice.d/limit.conf", "[Slice]\nTasksMax=999\n")+"}"), 0)
}

func TestWayBack_leavesAStoppedGroupOfUnits(t *testing.T) {
	t.Parallel()

	s := servers()["postgresql"]
	c := cell{host: bootHost(t), server: s, field: "services"}
	c.write(s.file, s.text(1))

	for _, c.way = range []string{"undo", "node prune x"} {
		c.must("systemctl start postgresql")

		if !c.goBack(2, "systemctl stop postgresql postgresql@17-main") {
			t.Errorf("%s has failed", c.way)
		}

		c.must("! systemctl is-active postgresql postgresql@17-main")
	}
}

func TestApply_noticesARejectedReload(t *testing.T) {
	t.Parallel()

	s := servers()["haproxy"]
	h := bootServer(t, s)

	for range 2 {
		h.expect("apply -f "+h.declare("x", "{reload: [haproxy], "+file(s.file, s.text(3))+"}"), 16, "rejected the new configuration")
	}

	h.expect("apply -f "+h.declare("x", "{reload: [haproxy], "+file(s.file, s.text(2))+"}"), 0)
	h.await(`[ "$(sh /client)" = 2 ]`)
}

func TestApply_noticesATimerThatIsNotScheduled(t *testing.T) {
	t.Parallel()

	s := servers()["timer"]
	h := bootServer(t, s)

	for _, rest := range []string{"]", "], services: [job.timer]", ", {type: service, params: {unit: job.timer, active: 'true'}}]"} {
		declare := func(text string) string { return h.declare("x", "{resources: [{"+file(s.file, text)+"}"+rest+"}") }

		for bad, want := range map[string]string{s.text(3): "bad setting", strings.Replace(s.text(1), "*:*:*", "*-02-30", 1): "not scheduled"} {
			// systemd schedules a timer only while its job is not running.
			h.expect("apply -f "+declare(strings.Replace(s.text(1), "*:*:*", "*-02-29", 1)), 0)
			h.must("systemctl stop job.timer 'job@*'; systemctl start job.timer")
			h.await("systemctl show job.timer | grep -x SubState=waiting")

			h.expect("apply -f "+declare(bad), 16, "rolled back: ", want)
			h.await("systemctl show job.timer | grep -x SubState=waiting")

			t.Log(h.expect("apply --skip-rollout -f "+declare(bad), 16, want))
			h.expect("apply -f "+declare(bad), 16, want)
			h.expect("diff -f "+documents, 14)

			h.expect("apply -f "+declare(s.text(2)), 0)
			h.expect("diff -f "+documents, 0)
			h.await(`[ "$(sh /client)" = 2 ]`)
		}
	}

	// Without its file, the timer must not stay behind.
	h.must("systemctl disable --now job.timer; rm -r /var/lib/keel " + s.file)

	for _, way := range []string{"undo", "node prune x"} {
		h.expect("apply -f "+h.declare("x", "{"+file(s.file, s.text(2))+"}"), 0)
		h.must("systemctl start job.timer")
		h.expect(way, 0)
		h.must("! systemctl is-active job.timer")
	}
}

func TestWayBack_stopsTheServerThatAMetapackageHasBrought(t *testing.T) {
	t.Parallel()

	h := bootRoot(t, "server-root")

	const spec = `{%s reload: [postgresql], resources: [{type: package, params: {name: postgresql}},
  {type: line, params: {path: /etc/postgresql/17/main/pg_hba.conf, line: "host all all 192.0.2.0/24 reject"}}]}`

	if out := h.expect("apply --dry-run -f "+h.declare("x", fmt.Sprintf(spec, "")), 0); strings.Contains(out, "set create") {
		t.Error(out)
	}

	const check = "rollout: {unhealthySeconds: 5, healthChecks: ['! grep -s 192.0.2 /etc/postgresql/17/main/pg_hba.conf']},"

	t.Log(h.expect("apply -f "+h.declare("x", fmt.Sprintf(spec, check)), 16, "rolled back"))
	h.must("! pgrep postgres")

	// The corrected document finds the same data.
	h.expect("apply -f "+h.declare("x", fmt.Sprintf(spec, "")), 0)
	h.await("sudo -iu postgres psql -c 'select 1'")

	t.Log(h.expect("node prune x", 0))
	h.must("! pgrep postgres && test -d /var/lib/postgresql/17/main")
}

func TestWatchdog_waitsForAPackage(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.offerPackages()
	h.must("apt-get -qq update; apt-get -qq -y install vault")

	// The script outlasts unhealthySeconds, and the time after which the watchdog would kill the command.
	h.write("/repo/vault/DEBIAN/postinst", "#!/bin/sh\nsleep 18; systemctl start vault\n")
	h.must("sed -i 's/^Version: 1/Version: 1.1/' /repo/vault/DEBIAN/control")
	h.publishPackages()

	h.expect("apply -f "+h.declare("x", `{type: package, params: {name: vault, version: "1.1"},
  rollout: {unhealthySeconds: 5, minReadySeconds: 1, healthChecks: [systemctl is-active vault]}}`), 0)
	h.must("systemctl is-active vault")
}

func TestConfirm_leavesEmergencyMode(t *testing.T) {
	t.Parallel()

	h := bootHost(t)

	// The test host has no console, on which the emergency shell would wait.
	h.write("/etc/systemd/system/emergency.service.d/wait.conf", "[Service]\nExecStartPre=touch /run/was-in-emergency\nExecStart=\nExecStart=sleep infinity\nStandardInput=null\n")
	h.write("/etc/fstab", "")
	h.must("sed -i '1i account required pam_nologin.so' /etc/pam.d/sshd")

	// The test of fstab would find this mistake.
	h.expect("apply --skip-rollout --confirm-within 10m -f "+h.declare("x", "{type: line, params: {path: /etc/fstab, line: 'none /data tmpfs size=much 0 0'}}"), 0)

	h.reboot()

	h.awaitWatchdogs()
	h.must("test -e /run/was-in-emergency; test ! -e /run/nologin")
	h.expectAdministrator()
	t.Log(h.expect("confirm", 16, "rolled back"))
}
