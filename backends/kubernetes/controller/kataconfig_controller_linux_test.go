package controller

import (
	"errors"
	"net/http"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// TestKataConfig covers the life cycle of one KataConfig.
func TestKataConfig(t *testing.T) {
	e := newTestEnv(t)
	e.createNode("kata-1", corev1.ConditionTrue, map[string]string{"kata": "yes"})
	e.createNode("kata-2", corev1.ConditionFalse, map[string]string{"kata": "yes"})
	e.createNode("kata-3", corev1.ConditionTrue, nil)
	e.startManager()
	e.createKataConfig("kata", "kata", "dropin")
	e.awaitCondition("kata", reasonSourceNotFound, "ConfigMap 5spot-system/dropin not found")
	if got := e.getNode("kata-1").assignment(); got != (assignment{}) {
		t.Fatalf("a Node is labelled without a source: %+v", got)
	}

	// The source appears later, at first with another key.
	e.createSource("dropin", "other")
	e.awaitCondition("kata", reasonKeyNotFound, "has no key "+kata.DefaultKey)
	e.do(http.MethodPatch, sources+"/dropin", object{"data": object{kata.DefaultKey: "a = 1"}}, nil)
	want := assigned("kata", "dropin")
	e.awaitAssignment("kata-1", want)
	e.simulateAgent("kata-1")
	e.awaitCondition("kata", reasonPending, "1 of 2 nodes are ready; kata-2: the Node is not Ready")
	if got := e.getNode("kata-2").assignment(); got != (assignment{}) {
		t.Errorf("a Node that is not Ready is labelled: %+v", got)
	}
	e.setReady("kata-2", corev1.ConditionTrue)
	e.awaitAssignment("kata-2", want)
	e.simulateAgent("kata-2")
	c := e.awaitCondition("kata", reasonReady, "all 2 nodes have the content")
	if c.Status.Counts.Matched != 2 || c.Status.Counts.Ready != 2 {
		t.Errorf("counts %+v", c.Status.Counts)
	}
	e.expectIdle("dropin")

	// The source vanishes. On one Node the agent notices first, on the other the
	// controller: both end in the same state.
	released := assignment{kata.Enabled, "", releasedBy("kata"), ""}
	e.do(http.MethodDelete, sources+"/dropin", nil, nil)
	e.simulateAgent("kata-1")
	for _, name := range []string{"kata-1", "kata-2"} {
		await.Until(t, name+" has no reference", func() bool { return e.getNode(name).ref == "" })
		e.simulateAgent(name)
		e.awaitAssignment(name, assignment{})
	}
	e.createSource("dropin", kata.DefaultKey)

	// Deletion waits for both agents.
	for _, name := range []string{"kata-1", "kata-2"} {
		e.awaitAssignment(name, want)
		e.simulateAgent(name)
	}
	e.do(http.MethodDelete, kataConfigPath+"/kata", nil, nil)
	e.awaitAssignment("kata-1", released)
	e.awaitCondition("kata", reasonPending, "to be removed from")
	e.simulateAgent("kata-1")
	e.awaitAssignment("kata-1", assignment{})
	e.awaitAssignment("kata-2", released)
	e.simulateAgent("kata-2")
	e.awaitDeleted("kata")
}

// expectIdle checks that the controller keeps polling a source but writes neither Nodes
// nor KataConfigs.
func (e testEnv) expectIdle(source string) {
	e.t.Helper()
	from := time.Now()
	await.Until(e.t, "the controller reads the source three times", func() bool {
		reads := 0
		for _, r := range e.Requests(e.t, from) {
			if r.User != "system:serviceaccount:keel-system:"+component {
				continue
			}
			if r.Writes() && (r.Resource == "nodes" || r.Resource == "kataconfigs") {
				e.t.Fatalf("without a change: %s %s", r.Verb, r.Path)
			}
			if r.Resource == "configmaps" && r.Name == source {
				reads++
			}
		}
		return reads >= 3
	})
}

// The older of two KataConfigs owns a Node. Deleting it hands the Node over without a teardown.
func TestKataConfig_conflicts(t *testing.T) {
	e := newTestEnv(t)
	e.createNode("both", corev1.ConditionTrue, map[string]string{"one": "yes", "two": "yes"})
	e.createNode("foreign", corev1.ConditionTrue, map[string]string{"three": "yes"})
	e.do(http.MethodPatch, "/api/v1/nodes/foreign", object{"metadata": object{"annotations": object{kata.RefAnnotation: "{}"}}}, nil)
	e.createSource("shared", kata.DefaultKey)
	leader := e.startManager()
	e.createKataConfig("one", "one", "shared")
	e.awaitAssignment("both", assigned("one", "shared"))

	// A removed reference is restored, but only once.
	remove := func(key string) {
		t.Helper()
		e.do(http.MethodPatch, "/api/v1/nodes/both", object{"metadata": object{"annotations": object{key: nil}}}, nil)
	}
	again := assigned("one", "shared")
	again.owner = restoredBy("one", again.ref)
	remove(kata.RefAnnotation)
	e.awaitAssignment("both", again)
	remove(kata.RefAnnotation)
	e.awaitCondition("one", reasonConflict, "both: another program keeps changing annotation")
	remove(kata.OwnerAnnotation)
	e.awaitAssignment("both", assigned("one", "shared"))

	created := e.awaitCondition("one", reasonPending).CreationTimestamp
	await.Until(t, "the next second has begun, so that their ages differ", func() bool { return time.Since(created.Time) > time.Second })
	e.createKataConfig("two", "two", "shared")
	e.createKataConfig("three", "three", "shared")
	e.awaitCondition("two", reasonConflict, "both: owned by KataConfig one, which is older")
	e.awaitCondition("three", reasonConflict, "another program has set annotation")

	// A standby replica takes over.
	e.startManager()
	leader.stop()
	e.do(http.MethodDelete, kataConfigPath+"/one", nil, nil)
	e.awaitAssignment("both", assigned("two", "shared"))
	e.awaitDeleted("one") // no teardown to wait for
	if got := e.getNode("foreign").ref; got != "{}" {
		t.Errorf("the reference of another program is %s", got)
	}
	e.do(http.MethodDelete, "/api/v1/nodes/both", nil, nil)
	e.do(http.MethodDelete, kataConfigPath+"/two", nil, nil)
	e.do(http.MethodDelete, kataConfigPath+"/three", nil, nil)
	e.awaitDeleted("two") // its Node is gone
	e.awaitDeleted("three")
}

// Unresponsive agents do not block deletion forever.
func TestKataConfig_deletedWithoutAgents(t *testing.T) {
	e := newTestEnv(t)
	e.agentTimeout = 3 * time.Second
	e.createNode("silent", corev1.ConditionTrue, map[string]string{"silent": "yes"})
	e.createSource("unread", kata.DefaultKey)
	e.startManager()
	e.createKataConfig("silent", "silent", "unread")
	e.awaitAssignment("silent", assigned("silent", "unread"))
	e.awaitCondition("silent", reasonWriteFailed, "silent: timed out waiting for the agent to write the content")
	e.do(http.MethodDelete, kataConfigPath+"/silent", nil, nil)
	e.awaitDeleted("silent")
	await.Until(t, "an Event names the Node", func() bool { return e.hasEvent("default", "silent", "TearDownIncomplete", "node silent") })
	e.awaitAssignment("silent", assignment{kata.Enabled, "", releasedBy("silent"), ""}) // its agent tears down later
}

// Ready, Reconciling and Stalled track new content and new Nodes, although neither changes
// the generation.
func TestKataConfig_kstatus(t *testing.T) {
	e := newTestEnv(t)
	expect := func(reason string, counts v1alpha1.NodeCounts, content, trueCondition string) {
		t.Helper()
		status := e.awaitCondition("checked", reason).Status
		if *status.Counts != counts || status.ContentHash != kata.Hash([]byte(content)) {
			t.Errorf("%s: counts %+v, hash %s; want %+v and the hash of %q", reason, status.Counts, status.ContentHash, counts, content)
		}
		for _, name := range []string{"Ready", "Reconciling", "Stalled"} {
			if meta.IsStatusConditionTrue(status.Conditions, name) != (name == trueCondition) {
				t.Errorf("want only %s to be true: %+v", trueCondition, status.Conditions)
			}
		}
	}
	setContent := func(content string) {
		e.do(http.MethodPatch, sources+"/checked", object{"data": object{kata.DefaultKey: content}}, nil)
	}
	e.createSource("checked", kata.DefaultKey)
	e.createKataConfig("checked", "checked", "checked")
	var created v1alpha1.KataConfig
	if e.do(http.MethodGet, kataConfigPath+"/checked", nil, &created); created.Status.ObservedGeneration != -1 {
		t.Errorf("kstatus would consider an unreconciled object current: %+v", created.Status)
	}
	e.startManager()
	expect(reasonNoNodes, v1alpha1.NodeCounts{}, "a = 1", "Ready")

	e.createNode("checked", corev1.ConditionTrue, map[string]string{"checked": "yes"})
	expect(reasonPending, v1alpha1.NodeCounts{Matched: 1, Pending: 1}, "a = 1", "Reconciling")
	e.awaitAssignment("checked", assigned("checked", "checked"))
	e.simulateAgent("checked")
	expect(reasonReady, v1alpha1.NodeCounts{Matched: 1, Ready: 1}, "a = 1", "Ready")

	setContent("a = 2")
	expect(reasonPending, v1alpha1.NodeCounts{Matched: 1, Pending: 1}, "a = 2", "Reconciling")

	setContent("not TOML")
	expect(reasonInvalidContent, v1alpha1.NodeCounts{Matched: 1, Failed: 1}, "not TOML", "Stalled")
	e.awaitCondition("checked", reasonInvalidContent, "not valid TOML at line 1")
	e.awaitAssignment("checked", assigned("checked", "checked"))
}

// TestPermissions checks the limits that RBAC and the admission policy put on the controller.
func TestPermissions(t *testing.T) {
	e := newTestEnv(t)
	e.createNode("permissions", corev1.ConditionTrue, nil)
	e.createKataConfig("permissions", "nobody", "none")
	access := e.WithToken(e.NodeToken(t, "keel-system", component, "permissions"))
	const node, config = "/api/v1/nodes/permissions", kataConfigPath + "/permissions"
	annotate := func(key string) object { return object{"metadata": object{"annotations": object{key: "x"}}} }
	for _, tt := range []struct {
		name, method, path string
		body               any
		allowed            bool
	}{
		{"its annotation", http.MethodPatch, node, annotate(kata.RefAnnotation), true},
		{"the agent's annotation", http.MethodPatch, node, annotate(kata.AppliedAnnotation), false},
		{"another label", http.MethodPatch, node, object{"metadata": object{"labels": object{"a": "b"}}}, false},
		{"a taint", http.MethodPatch, node, object{"spec": object{"taints": []object{{"key": "a", "effect": "NoExecute"}}}}, false},
		{"a Node's finalizer", http.MethodPatch, node, object{"metadata": object{"finalizers": []string{"x/y"}}}, false},
		{"its finalizer for a Node", http.MethodPatch, node, object{"metadata": object{"finalizers": []string{kataFinalizer}}}, false},
		{"the status of a Node", http.MethodPatch, node + "/status", object{}, false},
		{"delete a Node", http.MethodDelete, node, nil, false},
		{"its finalizer", http.MethodPatch, config, object{"metadata": object{"finalizers": []string{kataFinalizer}}}, true},
		{"another finalizer", http.MethodPatch, config, object{"metadata": object{"finalizers": []string{kataFinalizer, "x/y"}}}, false},
		{"the spec of a KataConfig", http.MethodPatch, config, object{"spec": object{"restartService": "sshd.service"}}, false},
		{"delete a KataConfig", http.MethodDelete, config, nil, false},
		{"list Secrets of sources", http.MethodGet, "/api/v1/namespaces/5spot-system/secrets", nil, false},
		{"a Secret elsewhere", http.MethodGet, "/api/v1/namespaces/kube-system/secrets/x", nil, false},
		{"another Lease", http.MethodGet, "/apis/coordination.k8s.io/v1/namespaces/keel-system/leases/x", nil, false},
		{"create a NodeConfig", http.MethodPost, "/apis/keel.tlspu.io/v1alpha1/nodeconfigs", object{
			"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "NodeConfig", "metadata": object{"name": "x"}, "spec": object{"type": "file"},
		}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			statusCode := func() int {
				status := (*kubetest.StatusError)(nil)
				// Use a dry run, or a repeated write would be a no-op.
				if err := e.Do(t.Context(), access, tt.method, tt.path+"?dryRun=All", tt.body, nil); errors.As(err, &status) {
					return status.Code
				} else if err != nil {
					t.Fatal(err)
				}
				return 0
			}
			want := map[bool]int{true: 0, false: http.StatusForbidden}[tt.allowed]
			// A new policy applies after a moment.
			await.Until(t, tt.name+" gets the expected response", func() bool { return statusCode() == want })
		})
	}
}
