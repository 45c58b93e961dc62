package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
)

// logged is a service that adds its name to /run/starts at each start.
const logged = "[Service]\nExecStartPre=sh -c 'echo %n >>/run/starts'\nExecStart=sleep infinity\n"

// bootWithKeel starts a host with Keel at /opt/keel and a short stability window.
func bootWithKeel(t *testing.T) *machine.Host {
	t.Helper()
	bin := keel(t)
	return machine.Boot(t, machine.Options{Prepare: func(root string) error {
		const settings = "apply: {stability-window: 100ms}\ndiff: {stability-window: 100ms}\n"
		return errors.Join(os.CopyFS(filepath.Join(root, "opt"), os.DirFS(bin)), os.Mkdir(root+"/etc/keel", 0o755),
			os.WriteFile(root+"/etc/keel/keel.yaml", []byte(settings), 0o644))
	}})
}

// keel apply restarts each unit as its type and state require, on a real host.
func TestApply_restarts(t *testing.T) {
	t.Parallel()
	h := bootWithKeel(t)
	tests := []struct {
		name     string
		units    map[string]string // units to create; those in running are started
		running  string
		prepare  string // shell commands after the units were started
		services string
		configs  int // NodeConfigs that list the services; defaults to 1
		runs     int // changes to each; defaults to 1
		starts   string
		states   map[string]string // afterwards
		says     string
		settle   string // shell commands before which each run fails
	}{
		{
			name:  "one restart for eight NodeConfigs, also beyond the start limit",
			units: map[string]string{"limited.service": "[Unit]\nStartLimitIntervalSec=1h\nStartLimitBurst=2\n" + logged}, running: "limited.service",
			services: "limited.service", configs: 8, runs: 3,
			starts: "limited.service limited.service limited.service", states: map[string]string{"limited.service": "active"},
		},
		{
			name:  "in the order listed",
			units: map[string]string{"a.service": logged, "z.service": logged}, running: "a.service z.service",
			services: "z.service, a.service", starts: "z.service a.service",
		},
		{
			name:     "a stopped unit is not started",
			units:    map[string]string{"stopped.service": logged},
			services: "stopped.service", states: map[string]string{"stopped.service": "inactive"},
			says: "stopped.service is not running, so it is not restarted",
		},
		{
			name:    "a failed unit is restarted",
			units:   map[string]string{"failed.service": "[Service]\nExecStartPre=test -e /run/cured\n" + strings.TrimPrefix(logged, "[Service]\n")},
			prepare: "! systemctl start failed.service; touch /run/cured", services: "failed.service",
			starts: "failed.service", states: map[string]string{"failed.service": "active"},
		},
		{
			name:  "a socket whose service runs",
			units: map[string]string{"s.socket": "[Socket]\nListenStream=/run/s.sock\n", "s.service": logged}, running: "s.socket s.service",
			services: "s.socket", starts: "s.service", states: map[string]string{"s.socket": "active", "s.service": "active"},
		},
		{
			name: "conditions that the change makes unmet",
			units: map[string]string{
				"condition.service":     "[Unit]\nConditionPathExists=!/etc/0.conf\n" + logged,
				"execcondition.service": logged + "ExecCondition=test ! -e /etc/0.conf\n",
			},
			running: "condition.service execcondition.service", services: "condition.service, execcondition.service",
			states: map[string]string{"condition.service": "inactive", "execcondition.service": "inactive"},
			says:   "condition.service is inactive after its restart: a start condition was not met, or it exited",
		},
		{
			name:  "a masked unit",
			units: map[string]string{"masked.service": logged}, running: "masked.service",
			prepare:  "mv /etc/systemd/system/masked.service /usr/lib/systemd/system; systemctl mask masked.service",
			services: "masked.service", says: "it is masked and runs with its previous configuration",
			settle: "systemctl unmask masked.service", starts: "masked.service", states: map[string]string{"masked.service": "active"},
		},
		{
			name:  "a unit that refuses to be stopped",
			units: map[string]string{"refusing.service": "[Unit]\nRefuseManualStop=yes\n" + logged}, running: "refusing.service",
			services: "refusing.service", says: "RefuseManualStop=yes",
			settle: "sed -i /Refuse/d /etc/systemd/system/refusing.service", starts: "refusing.service", states: map[string]string{"refusing.service": "active"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for name, text := range tt.units {
				if err := os.WriteFile(filepath.Join(h.Root(), "etc/systemd/system", name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			h.Exec(t, "sh", "-ec", "rm -f /etc/?.conf; systemctl daemon-reload; for unit in "+tt.running+"; do systemctl start $unit; done; "+tt.prepare+"\n: >/run/starts")
			for run := range max(tt.runs, 1) {
				if tt.settle != "" {
					for range 2 {
						if out, err := applyRestarting(h, "version 0", tt.services, 1); err == nil || !strings.Contains(out, tt.says) {
							t.Errorf("before it is settled: %v\n%s", err, out)
						}
					}
					h.Exec(t, "sh", "-ec", tt.settle+"\nsystemctl daemon-reload")
				}
				out, err := applyRestarting(h, fmt.Sprintf("version %d", run), tt.services, max(tt.configs, 1))
				if err != nil || tt.settle == "" && !strings.Contains(out, tt.says) || strings.Count(out, "changed   ") != max(tt.configs, 1) {
					t.Errorf("run %d: %v\n%s", run, err, out)
				}
				if out, err := applyRestarting(h, fmt.Sprintf("version %d", run), tt.services, max(tt.configs, 1)); err != nil || strings.Contains(out, "changed   ") {
					t.Errorf("run %d, applied again: %v\n%s", run, err, out)
				}
			}
			if got := strings.ReplaceAll(h.Exec(t, "cat", "/run/starts"), "\n", " "); got != tt.starts {
				t.Errorf("started %q, want %q", got, tt.starts)
			}
			for unit, want := range tt.states {
				if got := h.Exec(t, "systemctl", "show", "--value", "-p", "ActiveState", "--", unit); got != want {
					t.Errorf("%s is %s, want %s", unit, got, want)
				}
			}
			if left := h.Exec(t, "ls", "/var/lib/keel/restart"); left != "" {
				t.Errorf("restarts are pending: %s", left)
			}
		})
	}
}

// document returns n NodeConfigs, each with a file of that content.
func document(content, services string, n int) string {
	var docs strings.Builder
	for i := range n {
		fmt.Fprintf(&docs, "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: n%d}\nspec:\n  type: file\n"+
			"  params: {path: /etc/%d.conf, content: %q}\n  services: [%s]\n", i, i, content, services)
	}
	return docs.String()
}

// applyRestarting applies a document on a host.
func applyRestarting(h *machine.Host, content, services string, n int) (string, error) {
	argv := h.Argv("/opt/keel", "apply", "-f", "-")
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin = strings.NewReader(document(content, services, n))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// A socket and its service start again even if Keel is killed after it stopped them.
func TestApply_killedWhileASocketIsDown(t *testing.T) {
	t.Parallel()
	h := bootWithKeel(t)
	for name, text := range map[string]string{
		"etc/systemd/system/s.socket":  "[Socket]\nListenStream=/run/s.sock\n",
		"etc/systemd/system/s.service": logged + "ExecStopPost=sleep 2\n",
		"root/doc.yaml":                document("new", "s.socket", 1),
	} {
		if err := os.WriteFile(filepath.Join(h.Root(), name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	state := func(unit string) string {
		return h.Exec(t, "systemctl", "show", "--value", "-p", "ActiveState", "--", unit)
	}
	h.Exec(t, "sh", "-ec", "systemctl daemon-reload; systemctl start s.socket; systemctl start s.service")
	argv := h.Argv("sh", "-c", "echo $$ >/run/keel.pid; exec /opt/keel apply -f /root/doc.yaml")
	cmd := exec.Command(argv[0], argv[1:]...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "the service stops", func() bool { return state("s.service") == "deactivating" })
	h.Exec(t, "sh", "-c", "kill -9 $(cat /run/keel.pid)")
	if err := cmd.Wait(); err == nil {
		t.Error("keel exited before it was killed")
	}
	await.Until(t, "both run again", func() bool { return state("s.socket") == "active" && state("s.service") == "active" })
	if out, err := applyRestarting(h, "new", "s.socket", 1); err != nil {
		t.Errorf("the next run: %v\n%s", err, out)
	}
	if s, c := state("s.socket"), state("s.service"); s != "active" || c != "active" {
		t.Errorf("the socket is %s, its service %s", s, c)
	}
}
