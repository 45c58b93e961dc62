package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/machine"
)

const criTable = "io.containerd.grpc.v1.cri"

func isSoak() bool { return os.Getenv("KEEL_SOAK") == "1" }

// timings returns a spec.rollout: the default one in a soak run, and otherwise a faster one.
func timings() string {
	if isSoak() {
		return "{}"
	}

	// A kubelet takes up to 20 s to report pressure.
	return "{minReadySeconds: 25, unhealthySeconds: 20}"
}

// TestHealthChecks rolls out mistakes that leave all units active and every Node Ready, at least at first.
func TestHealthChecks(t *testing.T) {
	t.Parallel()

	f := installOn(t, 3)
	f.keepImage(t)

	t.Run("missing-runtime", f.testMissingRuntime)
	t.Run("broken-exec", f.testBrokenExec)
	t.Run("disk-pressure", f.testDiskPressure)
	t.Run("ip-forwarding", f.testIPForwarding)
	t.Run("late-exit", f.testLateExit)
	t.Run("no-controller", f.testNoController)
	t.Run("no-agent", f.testNoAgent)

	// It comes last, because it leaves no working node if it fails.
	t.Run("exiting-sandbox", f.testExitingSandbox)
}

// isReady reports whether Keel calls the current generation of an object Ready.
func (f *fixture) isReady(t *testing.T, path string) bool {
	t.Helper()

	var obj struct {
		Metadata metav1.ObjectMeta
		Status   struct{ Conditions []metav1.Condition }
	}
	if err := f.Do(t.Context(), f.Admin(), http.MethodGet, keelAPI+path, nil, &obj); err != nil {
		t.Fatal(err)
	}

	ready := meta.FindStatusCondition(obj.Status.Conditions, v1alpha1.ReadyCondition)

	return ready != nil && ready.Status == metav1.ConditionTrue && ready.ObservedGeneration == obj.Metadata.Generation
}

// changeTimes returns when a file was last replaced on each node. A rollback leaves a new time.
func (f *fixture) changeTimes(t *testing.T, path string) (times []string) {
	t.Helper()

	for _, n := range f.Nodes {
		times = append(times, n.Exec(t, "sh", "-c", "stat -c %z "+path+" 2>/dev/null || true"))
	}

	return times
}

// expectContained makes a bad change to the file at path. It must reach one node, which recovers
// alone, and keel rollout status must fail with the cause.
func (f *fixture) expectContained(t *testing.T, object, path, cause string, change func()) {
	t.Helper()

	before := f.changeTimes(t, path)
	stop := f.observe(t)
	start := time.Now()

	change()

	out, err := f.shell(t.Context(), "keel rollout status "+object)
	t.Logf("after %.0f s:\n%s", time.Since(start).Seconds(), out)
	expectMatch(t, fmt.Sprint(out, err), `(?s)halted: node-.: rolled back: [^\n]*`+cause+`.*exit status 16`)

	if outages := stop(); len(outages) > 1 {
		t.Errorf("the observer saw outages of %v", outages)
	}
	if f.isReady(t, object) {
		t.Error("Keel reports Ready")
	}

	touched := 0

	for i, after := range f.changeTimes(t, path) {
		if after != before[i] {
			touched++
		}

		f.expectRunsPods(t, f.Nodes[i])
	}

	if touched != 1 {
		t.Errorf("the change reached %d nodes", touched)
	}
}

// expectFileContained is expectContained for a NodeConfig.
func (f *fixture) expectFileContained(t *testing.T, path, content, unit, cause string) {
	t.Helper()

	f.expectContained(t, "nodeconfigs/mistake", path, cause, func() {
		f.applySpec(t, "mistake", fmt.Sprintf("{type: file, params: {path: %s, content: %q}, services: [%s], rollout: %s}",
			path, content, unit, timings()))
	})

	f.run(t, "kubectl delete nodeconfig mistake")
}

func (f *fixture) testMissingRuntime(t *testing.T) {
	content := hostFile(t, f.Nodes[0], containerdConfig) + `BinaryName = "/usr/local/bin/crun"`

	f.expectFileContained(t, containerdConfig, content, "containerd", "/usr/local/bin/crun")
}

// The kubelet does not trust the certificate that containerd then makes for itself.
func (f *fixture) testBrokenExec(t *testing.T) {
	content := hostFile(t, f.Nodes[0], containerdConfig)
	content = strings.Replace(content, "sandbox_image", "enable_tls_streaming = true\nsandbox_image", 1)

	f.expectFileContained(t, containerdConfig, content, "containerd", "pod exec: ")
}

// The runtime starts such a sandbox without an error. It then looks like one that the kubelet has stopped.
func (f *fixture) testExitingSandbox(t *testing.T) {
	content := hostFile(t, f.Nodes[0], containerdConfig)
	content = strings.Replace(content, "docker.io/library/busybox:stable", image+":"+version, 1)

	f.expectFileContained(t, containerdConfig, content, "containerd", "new pod: ")
}

func (f *fixture) testDiskPressure(t *testing.T) {
	controllers := func() string {
		return f.run(t, "kubectl -n keel-system get pods -l app.kubernetes.io/name=keel-controlplane -o name")
	}

	// So that one of them runs on the first node.
	f.run(t, `kubectl -n keel-system scale deployment keel-controlplane --replicas=3
kubectl -n keel-system rollout status deployment keel-controlplane`)

	before := controllers()
	content := strings.Replace(hostFile(t, f.Nodes[0], kubeletConfig), `nodefs.available: 0%`, `nodefs.available: "99.9%"`, 1)

	f.expectFileContained(t, kubeletConfig, content, "kubelet", "DiskPressure")

	if after := controllers(); after != before {
		t.Errorf("the controller's pods changed from\n%s\nto\n%s", before, after)
	}
}

func (f *fixture) testIPForwarding(t *testing.T) {
	for _, n := range f.Nodes {
		n.Exec(t, "touch", "/etc/hardened") // its time shows which nodes the change has reached
	}

	// The network plugin turns it on again for each pod of the observer, and may do so before Keel has read it back.
	const cause = "(ip_forward is 0|declared 0, observed 1)"

	f.expectContained(t, "nodeconfigs/hardening", "/etc/hardened", cause, func() {
		f.applySpec(t, "hardening", `{rollout: `+timings()+`, resources: [{type: file, params: {path: /etc/hardened, content: "yes"}},
  {type: sysctl, params: {key: net.ipv4.ip_forward, value: "0"}}]}`)
	})

	f.run(t, "kubectl delete nodeconfig hardening")
}

// The unit exits after its node has committed. The rollout halts, and an undo repairs the nodes
// while the NodeConfig stays as it is.
func (f *fixture) testLateExit(t *testing.T) {
	rollout := "{minReadySeconds: 10}"
	bad := "sleep 25; exit 1"

	if isSoak() {
		rollout = "{}"
		bad = "sleep 45; exit 1"
	}

	const good = "exec sleep infinity"

	for _, n := range f.Nodes {
		n.Exec(t, "sh", "-ec", `printf %s "$1" >/etc/late.sh
printf '[Service]\nExecStart=/bin/sh /etc/late.sh\n' >/etc/systemd/system/late.service
systemctl start late`, "sh", good)
	}

	apply := func(script string) {
		f.applySpec(t, "late", fmt.Sprintf("{type: file, params: {path: /etc/late.sh, content: %q}, services: [late], rollout: %s}",
			script, rollout))
	}

	apply(good)
	f.run(t, "keel rollout status late")
	apply(bad)

	out, err := f.shell(t.Context(), "keel rollout status late")
	expectMatch(t, fmt.Sprint(out, err), `(?s)halted: node-.: after its update: late.*exit status 1\).*exit status 16`)

	added := f.AddNode(t, v1alpha1.StartupTaint+":NoSchedule")
	t.Cleanup(func() { // it stops with this subtest
		f.Nodes = f.Nodes[:3]
		_, _ = f.shell(context.WithoutCancel(t.Context()), "kubectl delete node node-4")
	})

	added.LoadImage(t, machine.KeelArchive(t), image+":"+version)
	f.run(t, `until kubectl get nodeconfig late -o yaml | grep -q 'startup taint: node-4'; do sleep 1; done`)

	untouched := func(n *kubetest.Node) bool { return hostFile(t, n, "/etc/late.sh") == good }
	if !slices.ContainsFunc(f.Nodes, untouched) {
		t.Error("the change reached all nodes")
	}

	out = f.run(t, strings.ReplaceAll(codeBlocks(t, rolloutGuide, "Undo a rollout", "sh"), "max-pods", "late"))
	t.Log(out)
	expectMatch(t, out, `(?s)REVISION.*node-4: keeps its startup taint.*node-.: returns to revision.*is undone`)

	for _, n := range f.Nodes[:3] {
		expectMatch(t, hostFile(t, n, "/etc/late.sh")+n.Exec(t, "systemctl", "show", "-P", "ActiveState", "late"), "^"+good+"active$")
	}

	f.run(t, `kubectl get node node-4 -o yaml | grep -q keel.tlspu.io/not-ready
keel rollout undo late --release-new-nodes
while kubectl get node node-4 -o yaml | grep -q 'key: keel.tlspu.io/not-ready'; do sleep 1; done
kubectl delete nodeconfig late`)
	f.expectRunsPods(t, added)
}

func (f *fixture) testNoController(t *testing.T) {
	const runbook = "The controller is down and I need this fix now"

	f.run(t, `kubectl -n keel-system scale deployment keel-controlplane --replicas=0
kubectl -n keel-system wait pods -l app.kubernetes.io/name=keel-controlplane --for=delete --timeout=2m`)
	f.applySpec(t, "fix", `{type: file, params: {path: /etc/fix, content: fixed}, rollout: {minReadySeconds: 0},
  nodeSelector: {matchLabels: {kubernetes.io/hostname: node-1}}}`)

	f.run(t, "until keel rollout status fix --timeout 2s 2>&1 | grep 'not complete; no controller is running'; do :; done")
	f.run(t, codeBlocks(t, rolloutGuide, runbook, "sh")+`trap "kill $!" EXIT; keel rollout status fix`)
	expectMatch(t, hostFile(t, f.Nodes[0], "/etc/fix"), "^fixed$")

	f.run(t, "kubectl -n keel-system scale deployment keel-controlplane --replicas=1")
}

func (f *fixture) testNoAgent(t *testing.T) {
	f.applySpec(t, "motd", "{type: file, params: {path: /etc/motd, content: managed}}")
	f.awaitCondition(t, "nodeconfigs/motd", v1alpha1.ReadyCondition, metav1.ConditionTrue)

	f.run(t, `kubectl label nodes --all agent=yes
kubectl -n keel-system patch daemonset keel-node-agent -p '{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null},
  "template": {"spec": {"nodeSelector": {"agent": "yes"}}}}}'
kubectl label node node-2 agent-`)

	ready := f.awaitCondition(t, "nodeconfigs/motd", v1alpha1.ReadyCondition, metav1.ConditionFalse)
	expectMatch(t, ready.Message, "node-2: its agent has no ready Pod")

	f.run(t, "kubectl label node node-2 agent=yes")
	await.Until(t, "the new agent counts", func() bool { return f.isReady(t, "nodeconfigs/motd") })
}
