package kuberollback

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	stateDir = "/var/lib/keel/rollout/app/"
	original = "echo original >/run/app"
	// quick keeps updates short. slow keeps one pending until the test ends it.
	quick = "{minReadySeconds: 1, unhealthySeconds: 20}"
	slow  = "{minReadySeconds: 600, unhealthySeconds: 10}"
)

// node is a host with an agent, a service that executes /etc/app.conf, and a unit that
// requires that service.
type node struct {
	*machine.Host
	t          *testing.T
	generation int64
}

func boot(t *testing.T) *node {
	t.Helper()
	t.Parallel()
	n := &node{Host: machine.Boot(t, machine.Options{}), t: t}
	binary, err := os.ReadFile(parts.Keel(t) + "/keel")
	if err != nil {
		t.Fatal(err)
	}
	n.write("/usr/local/bin/keel", string(binary))
	const install = "\n[Install]\nWantedBy=multi-user.target\n"
	n.write("/etc/app.conf", original)
	n.write("/etc/systemd/system/app.service", "[Service]\nExecStart=sh -c '. /etc/app.conf; exec sleep infinity'"+install)
	n.write("/etc/systemd/system/client.service", "[Unit]\nBindsTo=app.service\nAfter=app.service\n[Service]\nExecStart=sleep infinity"+install)
	n.write("/etc/systemd/system/agent.service", "[Service]\nKillSignal=KILL\nExecStart=keel node-agent --source=dir --host-root=/ --stability-window=1s\n")
	n.sh("mkdir -p /etc/keel/nodeconfigs; systemctl enable --now app client; systemctl start agent")
	t.Cleanup(func() {
		if t.Failed() {
			argv := n.Argv("journalctl", "--no-pager", "--lines=30", "--output=cat", "--unit=agent", "--unit=keel-rollback")
			out, _ := exec.Command(argv[0], argv[1:]...).CombinedOutput()
			t.Logf("%s", out)
		}
	})
	return n
}

func (n *node) sh(script string) string {
	n.t.Helper()
	return n.Exec(n.t, "sh", "-ec", script)
}

func (n *node) write(path, content string) {
	n.t.Helper()
	if err := errors.Join(os.WriteFile(n.Root()+"/new", []byte(content), 0o755), os.Rename(n.Root()+"/new", n.Root()+path)); err != nil {
		n.t.Fatal(err)
	}
}

// read returns "" for a missing file.
func (n *node) read(path string) string {
	data, _ := os.ReadFile(n.Root() + path)
	return strings.TrimSpace(string(data))
}

func (n *node) awaitFile(path, want string) {
	n.t.Helper()
	await.Until(n.t, fmt.Sprintf("%s holds %q", path, want), func() bool { return n.read(path) == want })
}

func (n *node) applySpec(spec string) {
	n.t.Helper()
	n.generation++
	n.write("/etc/keel/nodeconfigs/app.yaml", fmt.Sprintf("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: app, generation: %d}\nspec: %s\n", n.generation, spec))
}

// apply declares the content of /etc/app.conf, after any further resources.
func (n *node) apply(content, rollout string, resources ...string) {
	n.t.Helper()
	resources = append(resources, fmt.Sprintf("{type: file, params: {path: /etc/app.conf, content: %q}}", content))
	n.applySpec(fmt.Sprintf("{services: [app], rollout: %s, resources: [%s]}", rollout, strings.Join(resources, ", ")))
}

func (n *node) status() (s v1alpha1.NodeStatus) {
	_ = json.Unmarshal([]byte(n.read("/var/lib/keel/node-agent/app.json")), &s)
	return s
}

func (n *node) reported() bool { return n.status().ObservedGeneration == n.generation }

// expectStatus waits for the result of the latest generation and matches "Reason: message".
func (n *node) expectStatus(pattern string) {
	n.t.Helper()
	await.Until(n.t, "the agent reports", n.reported)
	if s := n.status(); !regexp.MustCompile("^" + pattern).MatchString(string(s.Reason) + ": " + s.Message) {
		n.t.Fatalf("got status %s: %s\nwant %s", s.Reason, s.Message, pattern)
	}
}

// expectRunning checks what the service has read, once the watchdog has removed itself.
func (n *node) expectRunning(version string) {
	n.t.Helper()
	await.Until(n.t, "the watchdog is uninstalled", func() bool {
		_, err := os.Stat(n.Root() + "/var/lib/keel/keel-rollback")
		return err != nil
	})
	if got := n.sh("cat /run/app; systemctl is-active app client || true; find /etc/systemd -name 'keel*'"); got != version+"\nactive\nactive" {
		n.t.Fatalf("want both units active with version %s, got %q", version, got)
	}
}

func version(name string) string { return "echo " + name + " >/run/app" }

// beginSlowUpdate returns while an update that succeeded is waiting for its commit.
func (n *node) beginSlowUpdate(name string, resources ...string) {
	n.t.Helper()
	n.apply(version(name), slow, resources...)
	n.awaitFile("/run/app", name)
}

func (n *node) powerCycle() {
	n.t.Helper()
	if err := n.Reboot(n.t.Context()); err != nil {
		n.t.Fatal(err)
	}
}
