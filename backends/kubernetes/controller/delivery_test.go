package controller

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/statetest"
)

func testRef(name string) kata.Ref {
	return kata.Ref{Namespace: "5spot-system", Kind: "ConfigMap", Name: name, Key: "k", RestartService: "k0sworker.service"}
}

func ownedBy(name string) string {
	return fmt.Sprintf(`{"formatVersion":1,"kind":"KataConfig","name":%q}`, name)
}

func releasedBy(name string) string {
	return fmt.Sprintf(`{"formatVersion":1,"kind":"KataConfig","name":%q,"released":true}`, name)
}

func restoredBy(name, ref string) string {
	return fmt.Sprintf(`{"formatVersion":1,"kind":"KataConfig","name":%q,"restored":%q}`, name, refDigest(ref))
}

func ownedByMachine(namespace, name string) string {
	return fmt.Sprintf(`{"formatVersion":1,"kind":"ScheduledMachine","namespace":%q,"cluster":"edge","name":%q}`, namespace, name)
}

func TestDesiredAssignment(t *testing.T) {
	ref, other := testRef("a").String(), testRef("b").String()
	const reordered = `{"namespace": "5spot-system", "kind": "ConfigMap", "name": "a", "key": "k", "restartService": "k0sworker.service"}`
	a := &claim{owner: ownerRef{kataScope(), "a"}, ref: testRef("a")}
	paused := &claim{owner: ownerRef{kataScope(), "a"}, ref: testRef("a"), paused: true}
	exclusive := &claim{owner: ownerRef{kataScope(), "a"}, ref: testRef("a"), exclusive: true}
	available, absent, unknown := sourceStatus{reason: reasonReady, hash: "1"}, sourceStatus{reason: reasonKeyNotFound}, sourceStatus{reason: reasonSourceUnknown, message: "forbidden"}
	done := assignment{kata.Enabled, ref, ownedBy("a"), ""}
	restored := restoredBy("a", ref)
	edited := &claim{owner: ownerRef{kataScope(), "a"}, ref: testRef("c")}
	for _, tt := range []struct {
		name    string
		current assignment
		applied string
		unready bool
		owner   *claim
		source  sourceStatus
		want    assignment
	}{
		{name: "unclaimed", source: unknown},
		{name: "malformed owner", current: assignment{kata.Enabled, other, "x", ""}, owner: a, source: available, want: assignment{kata.Enabled, other, "x", ""}},
		{name: "invalid content", current: done, owner: edited, source: sourceStatus{reason: reasonInvalidContent}, want: done},
		{name: "new", owner: a, source: available, want: done},
		{name: "in place", current: done, owner: a, source: available, want: done},
		{name: "the label is missing", current: assignment{"", ref, ownedBy("a"), ""}, owner: a, source: available, want: done},
		{name: "another reference", current: assignment{kata.Enabled, other, ownedBy("a"), ""}, owner: a, source: available, want: assignment{kata.Enabled, ref, restored, ""}},
		{name: "not Ready", unready: true, owner: a, source: available},
		{name: "not Ready, with an old reference", current: assignment{kata.Enabled, other, ownedBy("a"), ""}, unready: true, owner: a, source: available,
			want: assignment{kata.Enabled, ref, restored, ""}}, // the new source may be the fix
		{name: "another owner before", current: assignment{kata.Enabled, other, ownedBy("b"), ""}, owner: a, source: available, want: done},

		{name: "the source was never there", owner: a, source: absent},
		{name: "the source is deleted: the label stays", current: done, owner: a, source: absent, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "the source is deleted, on a Node that is not Ready", current: done, unready: true, owner: a, source: absent, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "the agent is tearing down", current: assignment{kata.Enabled, "", releasedBy("a"), ""}, owner: a, source: absent, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "the source is back before the agent is done", current: assignment{kata.Enabled, "", releasedBy("a"), ""}, owner: a, source: available, want: done},
		{name: "5-Spot's agent has removed the label first", current: assignment{"", "", releasedBy("a"), ""}, applied: kata.Absent, owner: a, source: absent, want: assignment{"", "", releasedBy("a"), ""}},
		{name: "a user removed the label before the agent was done", current: assignment{"", "", releasedBy("a"), ""}, applied: "1", owner: a, source: absent, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "the agent is done", current: assignment{"", "", releasedBy("a"), ""}, owner: a, source: absent},
		{name: "the source is unknown", current: done, owner: a, source: unknown, want: done},
		{name: "the source is unknown, on a new Node", owner: a, source: unknown},
		{name: "invalid", current: assignment{kata.Enabled, other, ownedBy("a"), ""}, owner: paused, source: available, want: assignment{kata.Enabled, other, ownedBy("a"), ""}},

		{name: "the owner is deleted", current: done, source: unknown, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "the owner is deleted, and the next one invalid", current: assignment{kata.Enabled, other, ownedBy("b"), ""}, owner: paused, source: unknown, want: assignment{kata.Enabled, "", releasedBy("b"), ""}},
		{name: "the owner is deleted, and the next one was just created", current: assignment{kata.Enabled, other, ownedBy("b"), ""}, owner: a, want: assignment{kata.Enabled, other, ownedBy("b"), ""}},
		{name: "a new Node of one that was just created", owner: a},
		{name: "the owner is deleted, and the agent done", current: assignment{"", "", releasedBy("a"), ""}, source: unknown},

		{name: "owned by a newer controller", current: assignment{kata.Enabled, other, statetest.Newer, ""}, owner: a, source: available, want: assignment{kata.Enabled, other, statetest.Newer, ""}},
		{name: "a user removed the reference", current: assignment{kata.Enabled, "", ownedBy("a"), ""}, owner: a, source: available, want: assignment{kata.Enabled, ref, restored, ""}},
		{name: "restored", current: assignment{kata.Enabled, ref, restored, ""}, owner: a, source: available, want: assignment{kata.Enabled, ref, restored, ""}},
		{name: "another program has removed it again", current: assignment{kata.Enabled, "", restored, ""}, owner: a, source: available, want: assignment{kata.Enabled, "", restored, ""}},
		{name: "another program has changed it again", current: assignment{kata.Enabled, other, restored, ""}, owner: a, source: available, want: assignment{kata.Enabled, other, restored, ""}},
		{name: "then another source is declared", current: assignment{kata.Enabled, other, restored, ""}, owner: edited, source: available,
			want: assignment{kata.Enabled, edited.ref.String(), restoredBy("a", edited.ref.String()), ""}},
		{name: "changed again, and the source is deleted", current: assignment{kata.Enabled, other, restored, ""}, owner: a, source: absent, want: assignment{kata.Enabled, other, "", ""}},
		{name: "changed again, and the owner is deleted", current: assignment{kata.Enabled, other, restored, ""}, source: unknown, want: assignment{kata.Enabled, other, "", ""}},
		{name: "restored, and the source is deleted", current: assignment{kata.Enabled, ref, restored, ""}, owner: a, source: absent, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "5-Spot has removed the reference of its machine", current: assignment{kata.Enabled, "", ownedBy("a"), ""}, owner: exclusive, source: available, want: done},
		{name: "set by 5-Spot, without an owner here", current: assignment{kata.Enabled, other, "", ""}, source: unknown, want: assignment{kata.Enabled, other, "", ""}},
		{name: "set by 5-Spot, and another is declared", current: assignment{kata.Enabled, other, "", ""}, owner: a, source: available, want: assignment{kata.Enabled, other, "", ""}},
		{name: "set by 5-Spot, and the same is declared", current: assignment{kata.Enabled, ref, "", ""}, owner: a, source: available, want: done},
		{name: "set by 5-Spot, and the same is declared, in another order", current: assignment{kata.Enabled, reordered, "", ""}, owner: a, source: available, want: assignment{kata.Enabled, reordered, ownedBy("a"), ""}},
		{name: "set by 5-Spot, for its own machine, in another order", current: assignment{kata.Enabled, reordered, ownedBy("a"), ""}, owner: exclusive, source: available, want: assignment{kata.Enabled, reordered, ownedBy("a"), ""}},
		{name: "set by 5-Spot, for its own machine", current: assignment{kata.Enabled, other, "", ""}, owner: exclusive, source: available, want: done},
		{name: "the key is deleted, and 5-Spot would write the reference again", current: done, owner: exclusive, source: absent, want: done},
		{name: "the source is deleted, for 5-Spot too", current: done, owner: exclusive, source: sourceStatus{reason: reasonSourceNotFound}, want: assignment{kata.Enabled, "", releasedBy("a"), ""}},
		{name: "set by 5-Spot, without a source", current: assignment{kata.Enabled, ref, "", ""}, owner: a, source: absent, want: assignment{kata.Enabled, ref, "", ""}},
		{name: "owned by another controller", current: assignment{kata.Enabled, other, ownedByMachine("x", "y"), ""}, owner: a, source: available, want: assignment{kata.Enabled, other, ownedByMachine("x", "y"), ""}},
		{name: "owned by another controller, without an owner here", current: assignment{kata.Enabled, other, ownedByMachine("x", "y"), ""}, source: unknown, want: assignment{kata.Enabled, other, ownedByMachine("x", "y"), ""}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := &nodeInfo{ready: !tt.unready, labels: labels.Set{}, kataAnnotations: kataAnnotations{ref: tt.current.ref, owner: tt.current.owner, applied: tt.applied}}
			if tt.current.label != "" {
				n.labels[kata.Label] = tt.current.label
			}
			if tt.owner != nil {
				tt.owner.source = tt.source
			}
			if got := desiredAssignment(n, tt.owner, kataScope()); got != tt.want {
				t.Errorf("got  %+v\nwant %+v", got, tt.want)
			}
		})
	}
}

func TestDeliveryState(t *testing.T) {
	a, older := &claim{owner: ownerRef{kataScope(), "a"}, ref: testRef("a")}, &claim{owner: ownerRef{kataScope(), "b"}, ref: testRef("b")}
	hash := kata.Hash(nil)
	failure := func(hash string) string {
		return kata.Failure{Hash: hash, Unit: "k0sworker.service", Reason: kata.RestartFailed, Message: "exit status 1"}.String()
	}
	restarted := func(state string) string {
		return kata.Restarted{Hash: hash, Unit: "k0sworker.service", State: state}.String()
	}
	for _, tt := range []struct {
		name            string
		edit            func(*nodeInfo)
		first           *claim
		timedOut        bool
		unknown         bool // the source
		reason, message string
	}{
		{name: "done", reason: reasonReady},
		{name: "done by 5-Spot's agent", edit: func(n *nodeInfo) { n.restarted = "" }, reason: reasonReady},
		{name: "checked in this boot", edit: func(n *nodeInfo) { n.boot, n.bootID = "a", "a" }, reason: reasonReady},
		{name: "reimaged without an agent", edit: func(n *nodeInfo) { n.boot, n.bootID = "a", "b" }, reason: reasonPending, message: "since the Node booted"},
		{name: "an older owner", first: older, reason: reasonConflict, message: "KataConfig b, which is older"},
		{name: "owned by a newer controller", edit: func(n *nodeInfo) { n.owner = statetest.Newer }, reason: reasonConflict, message: "upgrade Keel"},
		{name: "restarted by a newer agent", edit: func(n *nodeInfo) { n.restarted = statetest.Newer }, reason: reasonPending, message: "upgrade Keel"},
		{name: "owned by another controller", edit: func(n *nodeInfo) { n.owner = ownedByMachine("x", "y") }, reason: reasonConflict, message: "ScheduledMachine x/edge/y"},
		{name: "removed by another program", edit: func(n *nodeInfo) { n.ref, n.owner = "", restoredBy("a", n.ref) }, reason: reasonConflict, message: "as 5-Spot does"},
		{name: "changed by another program", edit: func(n *nodeInfo) { n.owner, n.ref = restoredBy("a", n.ref), testRef("b").String() }, reason: reasonConflict, message: "as 5-Spot does"},
		{name: "restored", edit: func(n *nodeInfo) { n.owner = restoredBy("a", n.ref) }, reason: reasonReady},
		{name: "owned by another program", edit: func(n *nodeInfo) { n.owner, n.ref = "", testRef("b").String() }, reason: reasonConflict, message: "another program"},
		{name: "not Ready", edit: func(n *nodeInfo) { n.ready = false }, reason: reasonPending, message: "not Ready"},
		{name: "not Ready for a long time, without the content", edit: func(n *nodeInfo) { n.ready, n.applied = false, "" }, timedOut: true, reason: reasonPending, message: "not Ready"},
		{name: "not Ready for a long time, with the content", edit: func(n *nodeInfo) { n.ready = false }, timedOut: true, reason: reasonNodeDown, message: "containerd may not start"},
		{name: "not Ready for a long time, with an earlier content", edit: func(n *nodeInfo) { n.ready, n.applied = false, kata.Hash([]byte("a")) }, timedOut: true, reason: reasonNodeDown, message: "containerd may not start"},
		{name: "not assigned", edit: func(n *nodeInfo) { n.kataAnnotations = kataAnnotations{} }, reason: reasonPending, message: "not labelled"},
		{name: "the source is unknown for a long time", unknown: true, timedOut: true, reason: reasonPending, message: "source"},
		{name: "the source is unknown, and nothing written", edit: func(n *nodeInfo) { n.applied = "" }, unknown: true, reason: reasonPending, message: "source"},
		{name: "not written", edit: func(n *nodeInfo) { n.applied = "" }, reason: reasonPending, message: "not written"},
		{name: "not written for a long time", edit: func(n *nodeInfo) { n.applied = "" }, timedOut: true, reason: reasonWriteFailed, message: "Node's Events"},
		{name: "malformed restart record", edit: func(n *nodeInfo) { n.restarted = "{" }, reason: reasonPending, message: kata.RestartedAnnotation},
		{name: "failure on a Node that is down", edit: func(n *nodeInfo) { n.failure, n.ready = failure(hash), false }, reason: reasonRestartFailed, message: "exit status 1"},
		{name: "failure of earlier content", edit: func(n *nodeInfo) { n.failure, n.applied = failure(kata.Absent), kata.Absent }, reason: reasonPending},
		{name: "not restarted", edit: func(n *nodeInfo) { n.restarted = restarted(kata.Pending) }, reason: reasonPending, message: "restart of k0sworker.service"},
		{name: "not restarted for a long time", edit: func(n *nodeInfo) { n.restarted = restarted(kata.Pending) }, timedOut: true, reason: reasonRestartFailed, message: "k0sworker.service"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := &nodeInfo{ready: true, labels: labels.Set{kata.Label: kata.Enabled}, kataAnnotations: kataAnnotations{ref: a.ref.String(), owner: ownedBy("a"), applied: hash, restarted: restarted(kata.Done)}}
			if tt.edit != nil {
				tt.edit(n)
			}
			first := a
			if tt.first != nil {
				first = tt.first
			}
			s := sourceStatus{reason: reasonReady, hash: hash}
			if tt.unknown {
				s = sourceStatus{reason: reasonSourceUnknown, message: "forbidden"}
			}
			a.source = s
			reason, message := deliveryState(n, a, first, tt.timedOut)
			if reason != tt.reason || !strings.Contains(message, tt.message) {
				t.Errorf("%s: %s; want %s: %s", reason, message, tt.reason, tt.message)
			}
		})
	}
}

func decodeMachine(t *testing.T, spec, status string) *scheduledMachine {
	t.Helper()
	obj := &unstructured.Unstructured{}
	text := fmt.Sprintf(`{"kind":"ScheduledMachine","metadata":{"namespace":"x","name":"m"},"spec":%s,"status":%s}`, spec, cmp.Or(status, "null"))
	if err := obj.UnmarshalJSON([]byte(text)); err != nil {
		t.Fatal(err)
	}
	return newScheduledMachine(obj)
}

func TestNewScheduledMachine(t *testing.T) {
	for _, tt := range []struct {
		name, spec, status string
		kata, paused       bool
		err                string
	}{
		{name: "active", spec: `{"clusterName":"c","kata":{"kind":"Secret","name":"s"}}`, status: `{"phase":"Active","nodeRef":{"name":"n"}}`, kata: true},
		{name: "another phase", spec: `{"clusterName":"c","kata":{"kind":"Secret","name":"s"}}`, status: `{"phase":"ShuttingDown","nodeRef":{"name":"n"}}`, kata: true, paused: true},
		{name: "no Node yet", spec: `{"clusterName":"c","kata":{"kind":"Secret","name":"s"}}`, status: `{"phase":"Active"}`, kata: true, paused: true},
		{name: "null Node", spec: `{"clusterName":"c","kata":{"kind":"Secret","name":"s"}}`, status: `{"phase":"Active","nodeRef":null}`, kata: true, paused: true},
		{name: "no status", spec: `{"clusterName":"c","kata":{"kind":"Secret","name":"s"}}`, kata: true, paused: true},
		{name: "without kata", spec: `{"clusterName":"c","kata":null}`, status: `{"phase":"Active","nodeRef":{"name":"n"}}`},
		{name: "an attack", spec: `{"clusterName":"c","kata":{"kind":"Secret","name":"s","restartService":"-Mx.service"}}`, status: `{"phase":"Active","nodeRef":{"name":"n"}}`, kata: true, paused: true, err: "restartService"},
		{name: "another type", spec: `{"clusterName":"c","kata":["s"]}`, status: `{"phase":"Active","nodeRef":{"name":"n"}}`, kata: true, paused: true, err: "cannot unmarshal array"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := decodeMachine(t, tt.spec, tt.status)
			c := m.claim
			if (c != nil) != tt.kata || m.cluster().Name != "c" {
				t.Fatalf("got %+v", m)
			}
			if c == nil {
				return
			}
			if c.paused != tt.paused || !strings.Contains(c.source.message, tt.err) || (c.source.message == "") != (tt.err == "") {
				t.Errorf("claim = %+v", c)
			}
			if tt.err == "" && c.ref != (kata.Ref{Namespace: kata.DefaultNamespace, Kind: "Secret", Name: "s", Key: kata.DefaultKey, RestartService: kata.DefaultService}) {
				t.Errorf("ref = %+v", c.ref)
			}
		})
	}
}

func TestOldestMachineClaim(t *testing.T) {
	for _, tt := range []struct {
		name, nodeRef, owner string
		claimed              bool
	}{
		{"same UID", `{"name":"n","uid":"new"}`, "", true},
		{"recreated Node", `{"name":"n","uid":"old"}`, "", false},
		{"no nodeRef, owned Node", `null`, ownedByMachine("x", "m"), true},
		{"no nodeRef, other Node", `null`, "", false},
	} {
		m := decodeMachine(t, `{"clusterName":"edge","kata":{"kind":"Secret","name":"s"}}`, `{"phase":"Active","nodeRef":`+tt.nodeRef+`}`)
		n := &nodeInfo{name: "n", uid: "new", kataAnnotations: kataAnnotations{owner: tt.owner}}
		if got := oldestMachineClaim([]*scheduledMachine{m}, n); (got != nil) != tt.claimed {
			t.Errorf("%s: claim = %+v", tt.name, got)
		}
	}
}

// Two cluster names may point to the same cluster. If each released the other's Nodes, k0s
// would restart in a loop.
func TestDesiredAssignment_sameClusterTwice(t *testing.T) {
	n := &nodeInfo{kataAnnotations: kataAnnotations{ref: testRef("a").String(), owner: ownedByMachine("x", "m")}}
	for cluster, released := range map[string]bool{"edge": true, "edge-2": false} {
		if got := desiredAssignment(n, nil, machineScope(client.ObjectKey{Namespace: "x", Name: cluster})); (got != n.assignment()) != released {
			t.Errorf("cluster %s: got %+v", cluster, got)
		}
	}
}

// An exclusive claim overrides other programs, but not other controllers.
func TestConflict_exclusiveClaimOnAnotherControllersNode(t *testing.T) {
	exclusive := &claim{owner: ownerRef{kataScope(), "a"}, ref: testRef("a"), exclusive: true}
	n := &nodeInfo{kataAnnotations: kataAnnotations{ref: testRef("b").String(), owner: ownedByMachine("x", "y")}}

	const want = "owned by ScheduledMachine x/edge/y"
	if got := conflict(n, exclusive); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSummaryReason_namesEachFailureOfAnAgent(t *testing.T) {
	c := kataClaim{claim: claim{source: sourceStatus{reason: reasonReady}}}
	counts := v1alpha1.NodeCounts{Matched: 1, Failed: 1}

	for _, want := range []string{kata.WriteFailed, kata.RestartFailed, kata.NotManagedByK0s} {
		if got, _ := c.summaryReason(counts, map[string]string{want: "a: why"}); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
