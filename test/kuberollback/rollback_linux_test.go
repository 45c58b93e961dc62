package kuberollback

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
)

func TestCrashIsRolledBack(t *testing.T) {
	n := boot(t)
	n.apply(original, quick)
	n.expectStatus("Applied: configuration in place")

	const snapshot = "ls -ld --time-style=+ /etc/app* /etc/issue; cat /etc/app.conf /etc/shells; sysctl net.ipv4.ip_default_ttl; ls /etc/sysctl.d; systemctl is-enabled client"
	const crash = "echo started >>/attempts; echo unknown option >&2; sleep 0.3; exit 3"
	before := n.sh(snapshot)
	resources := []string{
		`{type: sysctl, params: {key: net.ipv4.ip_default_ttl, value: "33"}}`,
		`{type: service, params: {unit: client.service, enabled: "false", active: "false"}}`,
		"{type: file, params: {path: /etc/app.d/new, content: x}}",
		"{type: file, params: {path: /etc/issue, ensure: absent}}",
		"{type: line, params: {path: /etc/shells, line: /bin/other}}",
	}
	for _, try := range []struct{ rollout, attempts string }{{quick, "1"}, {"{}", "1"}, {"{retry: 1}", "2"}} {
		n.apply(crash, try.rollout, resources...)
		n.expectStatus(`RolledBack: rolled back: app: unit failed \(exit status 3\): unknown option`)
		n.expectRunning("original")
		if after, attempts := n.sh(snapshot), n.sh("wc -l </attempts"); after != before || attempts != try.attempts {
			t.Fatalf("%s: %s attempts; files before:\n%s\nafter:\n%s", try.rollout, attempts, before, after)
		}
	}

	n.sh("systemctl restart agent; echo edited >/etc/app.conf")
	n.awaitFile("/etc/app.conf", original) // the committed revision is still enforced

	n.apply("sleep 3; exit 4", slow)
	n.expectStatus("RolledBack: .*exit status 4")
	n.apply(version("fixed"), quick)
	n.expectStatus("Applied: configuration applied, services restarted")
	n.expectRunning("fixed")
}

func TestHealthChecks(t *testing.T) {
	n := boot(t)
	rollout := func(check string) string {
		return fmt.Sprintf("{minReadySeconds: 1, unhealthySeconds: 8, healthChecks: [%q]}", check)
	}
	n.apply(version("airgap"), rollout("getent hosts registry.invalid -s files"))
	n.expectStatus(`Applied: .*skipped checks that could not be used on this node: healthChecks\[0\]`)
	n.apply(version("typo"), rollout("curll localhost"))
	n.expectStatus(`RolledBack: .*healthChecks\[0\]: command not found`)
	n.apply(version("sick"), rollout("! grep sick /run/app >&2"))
	n.expectStatus(`RolledBack: rolled back: healthChecks\[0\]: sick`)
	n.apply(version("hung"), rollout("if grep hung /run/app; then sleep 999; fi"))
	n.expectStatus("RolledBack: .*(health check stopped responding|timed out)")
	n.expectRunning("airgap")
	n.sh("! pgrep -fx 'sleep 999'")
}

// The host matches the spec after such a failure, which must not count as success.
func TestIrreversibleDamageSurvivesARetry(t *testing.T) {
	n := boot(t)
	apply := func(mode string, retry int) {
		n.applySpec(fmt.Sprintf(`{mode: %s, type: command, params: {command: touch /done /damage, creates: /done},
  rollout: {retry: %d, minReadySeconds: 1, unhealthySeconds: 10, healthChecks: ["test ! -e /damage"]}}`, mode, retry))
	}
	apply("Enforce", 0)
	n.expectStatus("Failed: rollback incomplete .cannot be undone")
	apply("Audit", 0)
	n.expectStatus("Applied")
	apply("Enforce", 1)
	n.expectStatus(`Failed: rollback incomplete .an earlier update was not undone. after: healthChecks\[0\]`)
	n.sh("rm /damage")
	apply("Enforce", 2)
	n.expectStatus("Applied")
}

func TestRollbackThatDoesNotHeal(t *testing.T) {
	n := boot(t)
	n.apply("touch /damage; exit 1", `{minReadySeconds: 1, unhealthySeconds: 10, progressDeadlineSeconds: 20, healthChecks: ["test ! -e /damage"]}`)
	n.expectStatus(`Failed: rollback incomplete .still failing: healthChecks\[0\]`)
	n.expectRunning("original")

	n.sh("rm /damage")
	await.Until(t, "the agent corrects its report", func() bool { return n.status().Reason == "RolledBack" })
}

func TestRollbackRepeatsOnChangeCommandsInOrder(t *testing.T) {
	n := boot(t)
	n.write("/etc/input", "good")

	n.apply("exit 1", quick,
		"{name: input, type: file, params: {path: /etc/input, content: bad}}",
		"{name: first, type: command, params: {command: cp /etc/input /etc/middle, onChange: input}}",
		"{name: second, type: command, params: {command: cp /etc/middle /etc/output, onChange: first}}",
	)
	n.expectStatus("RolledBack")

	if got := n.read("/etc/output"); got != "good" {
		t.Errorf("the derived file holds %q", got)
	}
}

// The agent runs package managers as transient units, which outlive it.
func TestRollbackWaitsForAPackageManager(t *testing.T) {
	n := boot(t)
	n.beginSlowUpdate("new")
	n.sh("systemd-run --unit=keel-apt -p RuntimeMaxSec=120 sh -c 'while test -e " + stateDir + "pending; do sleep 0.2; done; sleep 3; cp /etc/app.conf /seen'; systemctl kill --signal=KILL app")
	n.expectStatus("RolledBack")
	if got := n.read("/seen"); got != version("new") {
		t.Errorf("the rollback did not wait: the package manager saw %q", got)
	}
}

func TestRollbackWithoutTheAgent(t *testing.T) {
	n := boot(t)
	for _, tt := range []struct {
		name, cause string
		fault       func()
	}{
		{"killed", "stopped responding", func() { n.sh("systemctl stop agent; echo /bin/by-hand >>/etc/shells") }},
		{"frozen", "stopped responding", func() { n.sh("systemctl kill --signal=STOP agent") }}, // it holds the host lock
		{"power-cut", "restarted unexpectedly", n.powerCycle},
	} {
		n.beginSlowUpdate(tt.name, "{type: line, params: {path: /etc/shells, line: /bin/other}}")
		tt.fault()
		n.expectRunning("original")
		n.sh("systemctl restart agent")
		n.expectStatus("RolledBack: .*" + tt.cause)
		n.sh("grep by-hand /etc/shells; ! grep other /etc/shells")
	}
}

func TestDeletionUndoesOnlyAnUncommittedUpdate(t *testing.T) {
	n := boot(t)
	n.apply(version("committed"), "{minReadySeconds: 4}")
	n.awaitFile("/run/app", "committed")
	n.sh("systemctl restart agent") // the next agent resumes
	n.expectStatus("Applied")
	n.beginSlowUpdate("uncommitted")
	n.sh("rm /etc/keel/nodeconfigs/app.yaml")
	n.expectRunning("committed")
	n.awaitFile(stateDir+"state", "")
}

func TestDamagedState(t *testing.T) {
	n := boot(t)
	n.beginSlowUpdate("one")
	n.sh("echo garbage >" + stateDir + "pending")
	n.expectStatus("Failed: rollback incomplete .*corrupt")
	n.awaitFile("/etc/app.conf", original)

	n.beginSlowUpdate("two")
	n.sh("echo garbage | tee " + stateDir + "undo/content; systemctl kill --signal=KILL app")
	n.expectStatus("Failed: rollback incomplete .*backup .* is corrupt")
	n.expectRunning("two")

	// A running agent could retry "two" in between, because the state remembers the failures.
	n.sh("systemctl stop agent; echo garbage >" + stateDir + "state")
	n.apply(version("three"), "{paused: true}")
	n.sh("systemctl start agent")
	n.expectStatus("Waiting: .*paused; the current revision is lost")
	n.apply(version("three"), quick)
	n.expectStatus("Applied")

	n.apply("exit 1", quick, "{type: user, params: {name: deploy}}")
	n.expectStatus("RolledBack")
	n.sh("! id deploy; test ! -e /home/deploy; pwck -qr; grpck -r")
	n.expectRunning("three")
}

func TestNothingChangesUnlessArmed(t *testing.T) {
	n := boot(t)
	for options, cause := range map[string]string{"noexec": "without noexec", "size=1m": "no space left"} {
		n.sh("systemctl stop agent; rm -f /etc/keel/nodeconfigs/*; mkdir -p /var/lib/keel; mount -t tmpfs -o mode=755," + options + " none /var/lib/keel; systemctl start agent")
		n.apply(version("new"), quick)
		n.expectStatus("Failed: nothing was changed, because the rollback watchdog could not be set up: .*" + cause)
		n.expectRunning("original")
	}
	n.apply(version("new"), "{disruption: Drain}")
	n.expectStatus("Invalid: .*draining needs a cluster")
	n.apply(version("new"), quick, "{type: package, params: {name: procps, ensure: latest}}")
	n.expectStatus("Invalid: .*pin a version")
}

// A rollback that could not store its result must still end, and must not be forgotten.
func TestDiskFillsDuringTheUpdate(t *testing.T) {
	n := boot(t)
	n.sh("systemctl stop agent; mkdir -p /var/lib/keel; mount -t tmpfs -o mode=755,size=200m none /var/lib/keel; systemctl start agent")
	n.beginSlowUpdate("new")
	n.awaitFile("/var/lib/keel/restart/app.json", "") // or removing it would free some space

	// An open file keeps its space, also once the rollback has removed it from the inventory.
	n.sh("set -- $(find /var/lib/keel -type f -size -1000k ! -name '.*'); " +
		`bash -c 'for file; do exec {fd}<"$file"; done; setsid -f sleep infinity' bash "$@" >/dev/null 2>&1`)

	n.sh("! cat /dev/zero >/var/lib/keel/filler; systemctl kill --signal=KILL app")
	const want = "Failed: rollback incomplete .the watchdog's result could not be stored"
	n.expectStatus(want)
	n.sh("systemctl restart agent")
	n.apply(version("new"), quick)
	n.expectStatus(want)
	n.expectRunning("original")
}

// Another NodeConfig may have given that unit a Secret.
func TestLogOfAnUnlistedUnitStaysOnTheHost(t *testing.T) {
	n := boot(t)
	n.write("/etc/client.sh", "test -e /damage || exec sleep infinity; echo hunter2; sleep 0.3; exit 7")
	n.sh("sed -i 's,sleep infinity,sh /etc/client.sh,' /etc/systemd/system/client.service; systemctl daemon-reload")
	n.apply("touch /damage; exit 1", quick)
	n.expectStatus(`Failed: rollback incomplete .*client.service: unit failed \(exit status 7\): see journalctl`)
}

func TestAuditAndImmediateRepair(t *testing.T) {
	n := boot(t)
	const spec = "{mode: %s, type: file, params: {path: /etc/app.d/conf, content: declared}}"
	n.applySpec(fmt.Sprintf(spec, "Audit"))
	n.expectStatus("Drifted: drift found in Audit mode")
	n.sh("mkdir /etc/app.d; printf declared >/etc/app.d/conf")
	await.Until(t, "the audit passes", func() bool { return n.status().Reason == v1alpha1.ReasonApplied })

	n.applySpec(fmt.Sprintf(spec, "Enforce"))
	n.expectStatus("Applied")
	for _, edit := range []string{"echo x >>conf", "rm conf", "sed -i s/d/x/ conf", "mv ../app.d ../app.old"} {
		n.sh("cd /etc/app.d; " + edit)
		n.awaitFile("/etc/app.d/conf", "declared") // long before the interval of 10 minutes
	}
	n.sh("systemd-run sh -c 'while sleep 0.2; do grep -q rival /etc/app.d/conf || { echo rival >/etc/app.d/conf; echo >>/rounds; }; done'")
	await.Until(t, "the agent backs off", func() bool { return n.status().Reason == v1alpha1.ReasonConflict })
	n.expectStatus("Conflict: another program keeps changing /etc/app.d/conf")
	n.sh("test $(wc -l </rounds) -le 6")
}
