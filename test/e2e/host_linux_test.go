package e2e

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
)

// units are the units for contract.SystemctlUnits on a real host. Those wanted by
// multi-user.target stay loaded.
var units = map[string]string{
	"ok.service":        "[Service]\nType=simple\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n",
	"reloads.service":   "[Service]\nExecStart=sleep infinity\nExecReload=sh -c 'test ! -e /bad && date +%%s%%N >>/reloads'\n[Install]\nWantedBy=multi-user.target\n",
	"one.service":       "[Service]\nType=oneshot\nExecStart=true\n[Install]\nWantedBy=multi-user.target\n",
	"forgotten.service": "[Service]\nType=oneshot\nExecStart=true\n",
	"bad.service":       "[Service]\nType=oneshot\nExecStart=false\n",
}

// boot starts a host with the units.
func boot(t *testing.T) *machine.Host { return bootUnits(t, "", units) }

// bootUnits starts a host with unit files. It enables those with an [Install] section.
func bootUnits(t *testing.T, name string, units map[string]string) *machine.Host {
	t.Helper()
	return machine.Boot(t, machine.Options{Name: name, Prepare: func(root string) error {
		dir := filepath.Join(root, "usr/lib/systemd/system") // so that they can be masked
		wants := filepath.Join(dir, "multi-user.target.wants")
		if err := os.MkdirAll(wants, 0o755); err != nil {
			return err
		}
		for name, text := range units {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
				return err
			}
			if strings.Contains(text, "[Install]") {
				if err := os.Symlink("../"+name, filepath.Join(wants, name)); err != nil {
					return err
				}
			}
		}
		return nil
	}})
}

// awaitOutput waits until a script on the host prints the expected text.
func awaitOutput(t *testing.T, h *machine.Host, what, script, want string) {
	t.Helper()
	await.Until(t, what, func() bool { return h.Exec(t, "sh", "-c", script+" 2>/dev/null || true") == want })
}

// The real systemctl passes the same contract as its fakes.
func TestHost_systemctlContract(t *testing.T) {
	t.Parallel()
	h := boot(t)
	contract.Systemctl(t, h.Runner(), contract.SystemctlUnits{
		Running: "ok.service", Reloads: "reloads.service", Oneshot: "one.service", Forgotten: "forgotten.service", Failing: "bad.service", Absent: "missing.service",
	})
}

// invocation returns the unit's InvocationID, which is new after every start.
func invocation(t *testing.T, h *machine.Host, unit string) string {
	t.Helper()
	return h.Exec(t, "systemctl", "show", "--value", "-p", "InvocationID", "--", unit)
}

// verify completes the restarts of a journal.
func verify(t *testing.T, run command.Runner, journal restart.Journal) error {
	return restart.Pending{Name: "test", Journal: journal, Run: run, Note: func(sentence string) { t.Log(sentence) }}.Verify(t.Context())
}

func TestHost_restartsAreVerified(t *testing.T) {
	t.Parallel()
	h := boot(t)
	tree, err := host.OpenTree(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	journal := restart.NewFile(tree, "/journal.json")
	open := func(phase, unit, id string) {
		t.Helper()
		if err := journal.Save(t.Context(), restart.Record{Phase: phase, Units: map[string]string{unit: id}}); err != nil {
			t.Fatal(err)
		}
	}
	closed := func() bool {
		t.Helper()
		_, ok, err := journal.Load(t.Context())
		if err != nil {
			t.Error(err)
		}
		return !ok
	}

	t.Run("a restart that is due", func(t *testing.T) {
		before := invocation(t, h, "ok.service")
		open(restart.Ensuring, "ok.service", "")
		if err := verify(t, h.Runner(), journal); err != nil || !closed() {
			t.Errorf("got %v, and the journal closed: %t", err, closed())
		}
		if after := invocation(t, h, "ok.service"); after == before || len(after) != 32 {
			t.Errorf("InvocationID %s before and %s after", before, after)
		}
	})
	t.Run("a restart that happened before a crash", func(t *testing.T) {
		open(restart.Restarting, "ok.service", invocation(t, h, "ok.service"))
		h.Exec(t, "systemctl", "restart", "ok.service")
		before := invocation(t, h, "ok.service")
		if err := verify(t, h.Runner(), journal); err != nil || !closed() {
			t.Errorf("got %v, and the journal closed: %t", err, closed())
		}
		if after := invocation(t, h, "ok.service"); after != before {
			t.Error("it was restarted twice")
		}
	})
	t.Run("a restart that is lost with the machine", func(t *testing.T) {
		open(restart.Restarting, "ok.service", invocation(t, h, "ok.service"))
		if err := h.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}
		before := invocation(t, h, "ok.service")
		if err := verify(t, h.Runner(), journal); err != nil || !closed() {
			t.Errorf("got %v, and the journal closed: %t", err, closed())
		}
		if after := invocation(t, h, "ok.service"); after != before {
			t.Error("it was restarted although the machine had started it again")
		}
	})
	t.Run("a unit at its start limit", func(t *testing.T) {
		h.Exec(t, "sh", "-c", "mkdir -p /run/systemd/system/ok.service.d && "+
			"printf '[Unit]\\nStartLimitIntervalSec=1h\\nStartLimitBurst=2\\n' > /run/systemd/system/ok.service.d/limit.conf && "+
			"systemctl daemon-reload && systemctl restart ok.service && systemctl restart ok.service")
		open(restart.Restarting, "ok.service", invocation(t, h, "ok.service"))
		if err := verify(t, h.Runner(), journal); err != nil || !closed() {
			t.Errorf("got %v, and the journal closed: %t", err, closed())
		}
		if state := h.Exec(t, "systemctl", "show", "--value", "-p", "ActiveState", "--", "ok.service"); state != "active" {
			t.Errorf("the unit is %s", state)
		}
	})
	t.Run("a unit that fails", func(t *testing.T) {
		open(restart.Ensuring, "bad.service", "")
		err := verify(t, h.Runner(), journal)
		if err == nil || !strings.Contains(err.Error(), "restart bad.service: unit failed (exit") || closed() {
			t.Errorf("got %v, and the journal closed: %t", err, closed())
		}
	})
}

// systemd rejects clients outside its PID namespace. The restart stays pending, and the
// error names a working exec mode.
func TestHost_chrootFromOutsideStaysPending(t *testing.T) {
	t.Parallel()
	h := boot(t)
	run, err := command.At(h.Root(), command.Chroot)
	if err != nil {
		t.Fatal(err)
	}
	tree, err := host.OpenTree(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	journal := restart.NewFile(tree, "/journal.json")
	if err := journal.Save(t.Context(), restart.Record{Phase: restart.Ensuring, Units: map[string]string{"ok.service": ""}}); err != nil {
		t.Fatal(err)
	}
	before := invocation(t, h, "ok.service")
	err = verify(t, run, journal)
	restarted := invocation(t, h, "ok.service") != before
	rec, open, loadErr := journal.Load(t.Context())
	switch {
	case loadErr != nil:
		t.Error(loadErr)
	case err == nil && (open || !restarted):
		t.Errorf("no error, the journal open: %t, restarted: %t", open, restarted)
	case err != nil && (!open || !strings.Contains(err.Error(), "use exec mode nsenter")):
		t.Errorf("got %v, the journal open: %t (%+v), want it open and an error that names the mode that works", err, open, rec)
	}
}

// status is the part of an agent's status that does not depend on time.
type status struct {
	LastResult     string `json:"lastResult"`
	Changed        bool   `json:"changed"`
	RestartPending bool   `json:"restartPending"`
	Message        string `json:"message"`
}

// dirAgent is keel node-agent in a pod of the released image, on a host, with NodeConfigs
// in a directory.
type dirAgent struct {
	*testing.T
	host   *machine.Host
	pod    machine.Pod
	config string
	state  string
}

func newDirAgent(t *testing.T) *dirAgent {
	dependOnKeel(t)
	a := &dirAgent{T: t, host: boot(t), config: t.TempDir(), state: t.TempDir()}
	a.pod = machine.Pod{
		Image:  machine.KeelImage(t),
		Mounts: map[string]string{"/etc/keel/nodeconfigs": a.config, "/var/lib/keel/node-agent": a.state},
	}
	return a
}

// write writes a NodeConfig atomically, with an older modification time so that the
// agent reads it at once.
func (a *dirAgent) write(name, spec string) {
	a.Helper()
	file := filepath.Join(a.config, name+".yaml")
	text := "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: " + name + "}\nspec:\n" + spec
	if err := os.WriteFile(file+".new", []byte(text), 0o600); err != nil {
		a.Fatal(err)
	}
	old := time.Now().Add(-time.Minute)
	if err := os.Chtimes(file+".new", old, old); err != nil {
		a.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		a.Fatal(err)
	}
}

// start starts the agent. log is complete once it has exited.
func (a *dirAgent) start(args ...string) (p *machine.Process, log *bytes.Buffer) {
	a.Helper()
	log = new(bytes.Buffer)
	cmd := exec.Command("/usr/bin/keel", append([]string{"node-agent", "--source=dir", "--host-root=/host", "--stability-window=100ms"}, args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	return a.host.Start(a, a.pod, cmd), log
}

func (a *dirAgent) status(name string) (s status) {
	a.Helper()
	text, err := os.ReadFile(filepath.Join(a.state, name+".json"))
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil && !os.IsNotExist(err) {
		a.Error(err)
	}
	s.Message, _, _ = strings.Cut(s.Message, "; ") // without the cause
	return s
}

// An agent in a pod manages a booted host: it writes a unit file, systemd reads it, and
// the service is restarted once for each change.
func TestDirAgent_restartsARealService(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	const spec = `  type: file
  params: {path: /etc/systemd/system/ok.service.d/keel.conf, content: "[Service]\nEnvironment=VERSION=%s\n"}
  services: [ok.service]
  interval: 10s
`
	write := func(version string) { a.write("ok", strings.ReplaceAll(spec, "%s", version)) }
	environment := func() string {
		return a.host.Exec(t, "systemctl", "show", "--value", "-p", "Environment", "ok.service")
	}
	want := status{LastResult: "success", Changed: true, Message: "configuration applied, services restarted"}

	first := invocation(t, a.host, "ok.service")
	write("1")
	agent, log := a.start()
	await.Until(t, "the status says that version 1 is there", func() bool { return a.status("ok") == want })
	second := invocation(t, a.host, "ok.service")
	if second == first {
		t.Error("the service was not restarted")
	}
	if got := environment(); got != "VERSION=1" {
		t.Errorf("the service runs with %q: systemd has not read its new file", got)
	}

	write("2")
	await.Until(t, "version 2 runs", func() bool { return environment() == "VERSION=2" && invocation(t, a.host, "ok.service") != second })
	if err := agent.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	if err := agent.Wait(); err != nil {
		t.Errorf("the agent exited with %v\n%s", err, log)
	}

	// Another agent, as after an update of the DaemonSet, changes nothing.
	third := invocation(t, a.host, "ok.service")
	agent, log = a.start("--once")
	if err := agent.Wait(); err != nil || !strings.HasPrefix(log.String(), "unchanged ok\n") {
		t.Errorf("got %v and\n%s", err, log)
	}
	if got := invocation(t, a.host, "ok.service"); got != third {
		t.Error("an agent with nothing to do restarted the service")
	}
	if left := a.host.Exec(t, "ls", "/var/lib/keel/restart"); left != "" {
		t.Errorf("journals are left: %s", left)
	}
}

// After an agent was killed while systemd restarted the service, the next one verifies the
// restart.
func TestDirAgent_killedInARestart(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	a.host.Exec(t, "sh", "-ec", "mkdir -p /etc/systemd/system/ok.service.d; printf '[Service]\\nExecStartPre=sleep 1\\n' >/etc/systemd/system/ok.service.d/slow.conf; systemctl daemon-reload")
	a.write("ok", "  type: file\n  params: {path: /etc/ok.conf, content: new}\n  services: [ok.service]\n")
	before := invocation(t, a.host, "ok.service")
	agent, log := a.start()
	await.Until(t, "systemd is asked to restart it", func() bool { return invocation(t, a.host, "ok.service") != before })
	agent.Kill()
	if left := a.host.Exec(t, "ls", "/var/lib/keel/restart"); left != "ok.json" {
		t.Fatalf("the agent was killed too late, journals: %q\n%s", left, log)
	}
	await.Until(t, "the restart ends", func() bool {
		return a.host.Exec(t, "systemctl", "show", "--value", "-p", "ActiveState", "ok.service") == "active"
	})
	after := invocation(t, a.host, "ok.service")
	agent, log = a.start("--once")
	if err := agent.Wait(); err != nil {
		t.Errorf("got %v and\n%s", err, log)
	}
	if got := invocation(t, a.host, "ok.service"); got != after {
		t.Errorf("the service was restarted twice\n%s", log)
	}
	if left := a.host.Exec(t, "ls", "/var/lib/keel/restart"); left != "" {
		t.Errorf("journals are left: %s", left)
	}
	if got := a.status("ok"); got.LastResult != "success" || got.RestartPending {
		t.Errorf("status %+v", got)
	}
}

// In a pod with hostPID the root at /host is the root of PID 1. So systemctl does not
// detect a chroot, and restarts work.
func TestDirAgent_restartsThroughChrootInAPodWithHostPID(t *testing.T) {
	t.Parallel()
	a := newDirAgent(t)
	a.write("ok", "  type: file\n  params: {path: /etc/ok.conf, content: new}\n  services: [ok.service]\n")
	before := invocation(t, a.host, "ok.service")
	agent, log := a.start("--once", "--exec-mode=chroot")
	if err := agent.Wait(); err != nil || !strings.HasPrefix(log.String(), "changed   ok\n") {
		t.Errorf("got %v and\n%s", err, log)
	}
	if invocation(t, a.host, "ok.service") == before {
		t.Error("the service was not restarted, and the agent reports it was")
	}
}
