package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// k0s is a stand-in unit that records each start and the configuration it saw.
const k0s = `[Unit]
StartLimitIntervalSec=0
[Service]
ExecStartPre=sh -c 'echo $$INVOCATION_ID >>/run/k0s.starts; cat /etc/k0s/containerd.d/kata.toml >/run/k0s.running || true'
ExecStart=sleep infinity
`

// killPods kills the agent's pod, as a containerd restart can.
const killPods = `sh -c 'for p in $$(pgrep -x keel); do kill -KILL $$p $$(pgrep -P $$p) || true; done'
`

// k0sVariants differ in when a restart kills the node's pods.
var k0sVariants = []struct{ name, unit string }{
	{"pods end at its stop", k0s + "ExecStopPost=" + killPods},
	{"pods end at its start", k0s + "KillMode=process\nExecStartPre=" + killPods},
	{"pods survive", k0s + "KillMode=process\n"},
}

const (
	kataNode = "kata-1"
	kataFile = "/etc/k0s/containerd.d/kata.toml"
)

// kataStep is a change with its expected outcome and number of k0s restarts.
type kataStep struct {
	name      string
	do        func()
	file      string
	delivered bool // the Node still has the label
	restarts  int
}

// k0s restarts exactly once for new content and once for its removal, regardless of
// deletion order, agent crashes and controller. Use -v to see the table.
func TestKata_restarts(t *testing.T) {
	kf := newKataFixture(t)
	const one, two = "version = 2\n", "version = 3\n"
	steps := []kataStep{
		{"a first reference", func() { kf.content(one); kf.optIn() }, one, true, 1},
		{"no change, after more runs", kf.awaitRuns, one, true, 0},
		{"the file is edited by hand", func() { kf.host.Exec(kf, "sh", "-c", "echo broken >"+kataFile) }, one, true, 0},
		{"the file is deleted by hand", func() { kf.host.Exec(kf, "rm", kataFile) }, one, true, 0},
		{"new content", func() { kf.content(two) }, two, true, 1},
		{"the previous content", func() { kf.content(one) }, one, true, 1},
		{"the source is deleted, the agent sees it first", kf.remove, "", true, 1},
		{"then the controller clears the reference", kf.clear, "", false, 0},
		{"a new reference", func() { kf.content(two); kf.optIn() }, two, true, 1},
		{"the controller clears the reference first", kf.clear, "", false, 1},
		{"then the source is deleted", kf.remove, "", false, 0},
	}
	for _, kind := range k0sVariants {
		kf.run(kind.name, func() {
			kf.install(kind.unit)
			kf.expectRestarts("annotations as 5-Spot writes them, "+kind.name, steps)
		})
	}
	kf.run("killed", kf.killedAtAnyMoment)
	kf.run("controller", func() {
		var end func()
		kf.install(k0sVariants[0].unit)
		kf.expectRestarts("Keel's controller", []kataStep{
			{"a KataConfig, and its controller starts", func() { kf.content(one); kf.createKataConfig(); end = kf.controller() }, one, true, 1},
			{"the file is edited by hand", func() { kf.host.Exec(kf, "sh", "-c", "echo broken >"+kataFile) }, one, true, 0},
			{"new content", func() { kf.content(two) }, two, true, 1},
			{"the source is deleted, the agent sees it first", func() { end(); kf.remove() }, "", true, 1},
			{"then the controller removes the reference", func() { end = kf.controller() }, "", false, 0},
			{"the source is there again", func() { end(); kf.content(one); end = kf.controller() }, one, true, 1},
			{"it is deleted, the controller sees it first", func() { end(); end = kf.controllerFirst() }, "", false, 1},
			{"the source is there again", func() { end(); kf.content(one); end = kf.controller() }, one, true, 1},
			{"it is deleted, both see it at the same time", func() { end(); end = kf.bothAtOnce() }, "", false, 1},
			{"the KataConfig is deleted and created again", func() { kf.deleteKataConfig(); kf.awaitDeleted(); kf.content(one); kf.createKataConfig() }, one, true, 1},
			{"the KataConfig is deleted", kf.deleteKataConfig, "", false, 1},
		})
		kf.awaitDeleted()
	})
}

func TestKata_killedBetweenActions(t *testing.T) {
	newKataFixture(t).betweenActions()
}

// expectRestarts runs the steps, and checks and prints their restart counts.
func (kf *kataFixture) expectRestarts(with string, steps []kataStep) {
	kf.Helper()
	table := fmt.Sprintf("| %-47s | restarts of k0s |", "")
	before := kf.restarts() // not read again, so that a late one counts too
	for _, step := range steps {
		step.do()
		kf.awaitConverged(step.file, step.delivered)
		n := kf.restarts() - before
		before += n
		if n != step.restarts {
			kf.Errorf("%s: %d restarts, want %d", step.name, n, step.restarts)
		}
		if got := kf.host.read("/run/k0s.running"); n > 0 && got != strings.TrimSpace(step.file) {
			kf.Errorf("%s: k0s runs with %q", step.name, got)
		}
		table += fmt.Sprintf("\n| %-47s | %-15d |", step.name, n)
		if step.name == "new content" {
			kf.narrate("the Node has\n%s=%s\n%s=%s", kata.AppliedAnnotation, kf.last[kata.AppliedAnnotation], kata.RestartedAnnotation, kf.last[kata.RestartedAnnotation])
		}
	}
	kf.narrate("%s:\n%s", with, table)
}

// However often the agent is killed, each new content restarts k0s exactly once.
func (kf *kataFixture) killedAtAnyMoment() {
	kf.Helper()
	const changes = 12
	random := rand.New(rand.NewPCG(seed(kf.T), 0))
	kf.install(k0sVariants[0].unit)
	kf.content("first = 1\n")
	kf.optIn()
	kf.awaitConverged("first = 1\n", true)
	for i := range changes {
		kind := k0sVariants[i%len(k0sVariants)]
		kf.install(kind.unit)
		before, text := kf.restarts(), fmt.Sprintf("change = %d\n", i)
		kf.content(text)
		kf.kill(random)
		kf.awaitConverged(text, true)
		if n := kf.restarts() - before; n != 1 {
			kf.Errorf("change %d, %s: %d restarts, want 1", i, kind.name, n)
		}
	}
	kf.narrate("%d changes with an agent that was killed at random moments: one restart each", changes)
}

// kataFixture is a k0s node on which the test starts the agent in place of a kubelet.
type kataFixture struct {
	*agent
	host         webHost
	pausingProxy *pausingProxy     // between the agent and the API server
	last         map[string]string // last result of keys
}

func newKataFixture(t *testing.T) *kataFixture {
	t.Helper()
	c := newCluster(t)
	c.kubectl("", "apply", "-f", "../../deploy/kubernetes/kata/namespace.yaml")
	c.kubectl("", "apply", "-k", "../../deploy/kubernetes/kata")
	h := webHost{bootUnits(t, kataNode, nil), t}
	h.Exec(t, "mkdir", "-p", "/etc/k0s/containerd.d")
	h.Exec(t, "sh", "-c", "echo '# k0s_managed=true' >/etc/k0s/containerd.toml")
	c.node(kataNode, map[string]string{"runtime": "kata"})
	c.kubectl("", "patch", "node", kataNode, "--subresource=status", "-p", `{"status":{"conditions":[{"type":"Ready","status":"True"}]}}`)
	port, err := kubetest.FreePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	a := &agent{cluster: c, node: kataNode, host: h.Host, pod: c.podOf("5spot-system", "keel-kata-agent"), ports: []string{"--stability-window=100ms", fmt.Sprint("--metrics-port=", port[0]), "--health-addr=127.0.0.2:0", "--poll-interval-secs=1"}, output: new(buffer)}
	a.identify("5spot-system", "keel-kata-agent")
	kf := &kataFixture{agent: a, host: h, pausingProxy: newPausingProxy(a)}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the file holds %q, and the Node has %v", kf.file(), kf.last)
		}
	})
	await.Until(t, "the policies work", func() bool {
		err := c.Do(t.Context(), c.Admin(), http.MethodPost, "/api/v1/namespaces/5spot-system/pods?dryRun=All", object{
			"metadata": object{"name": "x"}, "spec": object{"serviceAccountName": "keel-kata-agent", "containers": []object{{"name": "x", "image": "x"}}},
		}, nil)
		return err != nil && strings.Contains(err.Error(), "seccompProfile")
	})
	return kf
}

// run runs a subtest and stops the agent afterwards.
func (kf *kataFixture) run(name string, f func()) {
	parent := kf.T
	parent.Run(name, func(t *testing.T) {
		kf.T, kf.host.t, kf.process = t, t, nil
		f()
	})
	kf.T, kf.host.t = parent, parent
}

// install replaces the service of k0s.
func (kf *kataFixture) install(unit string) {
	kf.Helper()
	kf.host.Exec(kf, "sh", "-ec", `printf %s "$1" >/etc/systemd/system/k0sworker.service; systemctl daemon-reload; systemctl restart k0sworker`, "sh", unit)
}

// restarts returns the number of starts of k0s.
func (kf *kataFixture) restarts() int { return len(kf.host.starts("k0s")) }

// kubelet keeps the agent running while the Node has the label, and kills it otherwise.
func (kf *kataFixture) kubelet() {
	kf.Helper()
	runs := kf.process != nil && !kf.ended()
	switch _, wanted := kf.keys()[kata.Label]; {
	case wanted && !runs:
		kf.start()
	case !wanted && runs:
		kf.process.Kill()
	}
}

// keys returns the label and annotations of the Node that belong to the contract.
func (kf *kataFixture) keys() map[string]string {
	kf.Helper()
	var n corev1.Node
	if err := kf.Do(kf.Context(), kf.Admin(), http.MethodGet, "/api/v1/nodes/"+kataNode, nil, &n); err != nil {
		kf.Fatal(err)
	}
	keys := map[string]string{}
	for _, all := range []map[string]string{n.Labels, n.Annotations} {
		for k, v := range all {
			if strings.HasPrefix(k, kata.Label) {
				keys[k] = v
			}
		}
	}
	kf.last = keys
	return keys
}

// patchNode writes keys of the Node as 5-Spot's controller does.
func (kf *kataFixture) patchNode(labels, annotations object) {
	kf.Helper()
	body := object{"metadata": object{"labels": labels, "annotations": annotations}}
	if err := kf.Do(kf.Context(), kf.Admin(), http.MethodPatch, "/api/v1/nodes/"+kataNode, body, nil); err != nil {
		kf.Fatal(err)
	}
}

// optIn delivers the reference with the text of 5-Spot's controller.
func (kf *kataFixture) optIn() {
	kf.Helper()
	const recorded = `{"key":"kata-containers.toml","kind":"ConfigMap","name":"kata","namespace":"5spot-system","restartService":"k0sworker.service"}`
	kf.patchNode(object{kata.Label: kata.Enabled}, object{kata.RefAnnotation: recorded})
}

func (kf *kataFixture) clear() { kf.Helper(); kf.patchNode(object{}, object{kata.RefAnnotation: nil}) }

const kataSource = "/api/v1/namespaces/5spot-system/configmaps"

// content writes the ConfigMap.
func (kf *kataFixture) content(text string) {
	kf.Helper()
	body := object{"metadata": object{"name": "kata"}, "data": object{kata.DefaultKey: text}}
	method, path := http.MethodPut, kataSource+"/kata"
	if kf.Do(kf.Context(), kf.Admin(), http.MethodGet, path, nil, nil) != nil {
		method, path = http.MethodPost, kataSource
	}
	if err := kf.Do(kf.Context(), kf.Admin(), method, path, body, nil); err != nil {
		kf.Fatal(err)
	}
}

func (kf *kataFixture) remove() {
	// It may not exist.
	_ = kf.Do(context.WithoutCancel(kf.Context()), kf.Admin(), http.MethodDelete, kataSource+"/kata", nil, nil)
}

// awaitRuns waits until the agent has made two more runs.
func (kf *kataFixture) awaitRuns() {
	kf.Helper()
	const synced = "fivespot_kata_config_last_sync_timestamp_seconds"
	for range 2 {
		last := kf.metric(synced)
		await.Until(kf.T, "the agent runs again", func() bool { kf.kubelet(); return kf.metric(synced) > last })
	}
}

// kill starts and kills agents at random moments.
func (kf *kataFixture) kill(random *rand.Rand) {
	kf.Helper()
	for range 1 + random.IntN(3) {
		kf.kubelet()
		select {
		case <-time.After(time.Duration(random.IntN(300)) * time.Millisecond):
		case <-kf.process.Exited():
		}
		if err := kf.process.KillAll(); err != nil {
			kf.Fatal(err)
		}
	}
}

// awaitConverged waits until the content is on the host and recorded on the Node. ""
// means no file.
func (kf *kataFixture) awaitConverged(content string, delivered bool) {
	kf.Helper()
	await.Until(kf.T, fmt.Sprintf("the host has %q", content), func() bool {
		kf.kubelet()
		keys := kf.keys()
		rec, _ := kata.ParseRestarted(keys[kata.RestartedAnnotation])
		if !delivered {
			return len(keys) == 0 && kf.file() == content && kf.ended()
		}
		want := kata.Absent
		if content != "" {
			want = kata.Hash([]byte(content))
		}
		return keys[kata.AppliedAnnotation] == want && rec.State == kata.Done && kf.file() == content
	})
}

// file returns the file on the host, "" without one.
func (kf *kataFixture) file() string {
	text, _ := os.ReadFile(filepath.Join(kf.host.Root(), kataFile))
	return string(text)
}
