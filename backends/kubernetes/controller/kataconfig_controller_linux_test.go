package controller

import (
	"errors"
	"net/http"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/kubetest"
)

// TestKataConfig follows one KataConfig from its creation to its end, with agents played by
// the test.
func TestKataConfig(t *testing.T) {
	w := newWorld(t)
	w.node("kata-1", corev1.ConditionTrue, map[string]string{"kata": "yes"})
	w.node("kata-2", corev1.ConditionFalse, map[string]string{"kata": "yes"})
	w.node("kata-3", corev1.ConditionTrue, nil)
	w.start()
	w.create("kata", "kata", "dropin")
	w.condition("kata", reasonNoSource, "no ConfigMap dropin in namespace "+kata.DefaultNamespace)
	if got := w.get("kata-1").stamp(); got != (stamp{}) {
		t.Fatalf("a Node is labelled without a source: %+v", got)
	}

	// The source appears later, at first with another key.
	w.source("dropin", "other")
	w.condition("kata", reasonNoKey, "has no key "+kata.DefaultKey)
	w.do(http.MethodPatch, sources+"/dropin", object{"data": object{kata.DefaultKey: "a = 1"}}, nil)
	want := stamped("kata", "dropin")
	w.await("kata-1", want)
	w.agent("kata-1")
	w.condition("kata", reasonPending, "1 of 2 nodes are ready; kata-2: the Node is not Ready")
	if got := w.get("kata-2").stamp(); got != (stamp{}) {
		t.Errorf("a Node that is not Ready is labelled: %+v", got)
	}
	w.setReady("kata-2", corev1.ConditionTrue)
	w.await("kata-2", want)
	w.agent("kata-2")
	c := w.condition("kata", reasonReady, "all 2 nodes have the content")
	if c.Status.Counts.Matched != 2 || c.Status.Counts.Ready != 2 {
		t.Errorf("counts %+v", c.Status.Counts)
	}
	w.rests("dropin")

	// The source vanishes. On one Node the agent notices first, on the other the
	// controller: both end in the same state.
	released := stamp{kata.Enabled, "", "KataConfig kata" + released}
	w.do(http.MethodDelete, sources+"/dropin", nil, nil)
	w.agent("kata-1")
	for _, name := range []string{"kata-1", "kata-2"} {
		kubetest.Await(t, name+" has no reference", func() bool { return w.get(name).ref == "" })
		w.agent(name)
		w.await(name, stamp{})
	}
	w.source("dropin", kata.DefaultKey)

	// The end.
	for _, name := range []string{"kata-1", "kata-2"} {
		w.await(name, want)
		w.agent(name)
	}
	w.do(http.MethodDelete, kataConfigPath+"/kata", nil, nil)
	w.await("kata-1", released)
	w.condition("kata", reasonPending, "must be removed from")
	w.agent("kata-1")
	w.await("kata-1", stamp{})
	w.await("kata-2", released)
	w.agent("kata-2")
	w.gone("kata")
}

// rests checks that the controller reads a source again and again, and writes neither Nodes
// nor KataConfigs.
func (w world) rests(source string) {
	w.t.Helper()
	from := time.Now()
	kubetest.Await(w.t, "the controller reads the source three times", func() bool {
		reads := 0
		for _, r := range w.Requests(w.t, from) {
			if r.User != "system:serviceaccount:keel-system:"+leaseName {
				continue
			}
			if r.Writes() && (r.Resource == "nodes" || r.Resource == "kataconfigs") {
				w.t.Fatalf("without a change: %s %s", r.Verb, r.Path)
			}
			if r.Resource == "configmaps" && r.Name == source {
				reads++
			}
		}
		return reads >= 3
	})
}

// Of two KataConfigs for a Node the older has it. Then the other gets it without a gap.
func TestKataConfig_conflicts(t *testing.T) {
	w := newWorld(t)
	w.node("both", corev1.ConditionTrue, map[string]string{"one": "yes", "two": "yes"})
	w.node("foreign", corev1.ConditionTrue, map[string]string{"three": "yes"})
	w.do(http.MethodPatch, "/api/v1/nodes/foreign", object{"metadata": object{"annotations": object{kata.RefAnnotation: "{}"}}}, nil)
	w.source("shared", kata.DefaultKey)
	stop := w.start()
	w.create("one", "one", "shared")
	w.await("both", stamped("one", "shared"))

	// A reference that was removed by hand comes back, and that of a program that removes it
	// again does not.
	remove := func(key string) {
		t.Helper()
		w.do(http.MethodPatch, "/api/v1/nodes/both", object{"metadata": object{"annotations": object{key: nil}}}, nil)
	}
	again := stamped("one", "shared")
	again.owner += restored(again.ref)
	remove(kata.RefAnnotation)
	w.await("both", again)
	remove(kata.RefAnnotation)
	w.condition("one", reasonConflict, "both: another program changes its annotation")
	remove(OwnerAnnotation)
	w.await("both", stamped("one", "shared"))

	created := w.condition("one", reasonPending).CreationTimestamp
	kubetest.Await(t, "the next second has begun, so that their ages differ", func() bool { return time.Since(created.Time) > time.Second })
	w.create("two", "two", "shared")
	w.create("three", "three", "shared")
	w.condition("two", reasonConflict, "both: it belongs to KataConfig one, which is older")
	w.condition("three", reasonConflict, "another program has set its annotation")

	// Another instance continues where the first one was.
	w.start()
	stop()
	w.do(http.MethodDelete, kataConfigPath+"/one", nil, nil)
	w.await("both", stamped("two", "shared"))
	w.gone("one") // nobody waits for the agent: it has the file of the other
	if got := w.get("foreign").ref; got != "{}" {
		t.Errorf("the reference of another program is %s", got)
	}
	w.do(http.MethodDelete, "/api/v1/nodes/both", nil, nil)
	w.do(http.MethodDelete, kataConfigPath+"/two", nil, nil)
	w.do(http.MethodDelete, kataConfigPath+"/three", nil, nil)
	w.gone("two") // its Node is gone
	w.gone("three")
}

// Agents that never answer do not hold a deleted KataConfig for ever.
func TestKataConfig_deletedWithoutAgents(t *testing.T) {
	w := newWorld(t)
	w.patience = 3 * time.Second
	w.node("silent", corev1.ConditionTrue, map[string]string{"silent": "yes"})
	w.source("unread", kata.DefaultKey)
	w.start()
	w.create("silent", "silent", "unread")
	w.await("silent", stamped("silent", "unread"))
	w.condition("silent", reasonWriteFailed, "silent: the agent has not written the content")
	w.do(http.MethodDelete, kataConfigPath+"/silent", nil, nil)
	w.gone("silent")
	kubetest.Await(t, "an Event names the Node", func() bool { return w.hasEvent("default", "silent", "TearDownIncomplete", "node silent") })
	w.await("silent", stamp{kata.Enabled, "", "KataConfig silent" + released}) // its agent tears down later
}

// TestPermissions has what the controller's token must not do.
func TestPermissions(t *testing.T) {
	w := newWorld(t)
	w.node("permissions", corev1.ConditionTrue, nil)
	w.create("permissions", "nobody", "none")
	access := w.WithToken(w.NodeToken(t, "keel-system", leaseName, "permissions"))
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
		{"its finalizer for a Node", http.MethodPatch, node, object{"metadata": object{"finalizers": []string{finalizer}}}, false},
		{"the status of a Node", http.MethodPatch, node + "/status", object{}, false},
		{"delete a Node", http.MethodDelete, node, nil, false},
		{"its finalizer", http.MethodPatch, config, object{"metadata": object{"finalizers": []string{finalizer}}}, true},
		{"another finalizer", http.MethodPatch, config, object{"metadata": object{"finalizers": []string{finalizer, "x/y"}}}, false},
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
			ask := func() int {
				status := (*kubetest.StatusError)(nil)
				// An allowed write must leave nothing, or the next one would change nothing.
				if err := w.Do(t.Context(), access, tt.method, tt.path+"?dryRun=All", tt.body, nil); errors.As(err, &status) {
					return status.Code
				} else if err != nil {
					t.Fatal(err)
				}
				return 0
			}
			want := map[bool]int{true: 0, false: http.StatusForbidden}[tt.allowed]
			// A new policy applies after a moment.
			kubetest.Await(t, tt.name+" is answered as it must be", func() bool { return ask() == want })
		})
	}
}
