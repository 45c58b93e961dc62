package controller

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

var noon = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

// resultAt returns a result at a time after noon, for generation 3.
func resultAt(after time.Duration, edit func(*v1alpha1.NodeStatus)) v1alpha1.NodeStatus {
	s := v1alpha1.NodeStatus{
		LastRunTime: metav1.Time{Time: noon.Add(after)}, LastResult: v1alpha1.Success, ObservedGeneration: 3, Message: "configuration in place",
	}
	if edit != nil {
		edit(&s)
	}
	return s
}

func failed(s *v1alpha1.NodeStatus) {
	s.LastResult, s.Message = v1alpha1.Error, "write /etc/motd: no space left on device"
}

func older(s *v1alpha1.NodeStatus) { s.ObservedGeneration = 2 }

type results = map[string]v1alpha1.NodeStatus

// web returns a NodeConfig for the nodes with role=web, and nodes a, b and c, of which c has
// another role.
func web(entries results) (*v1alpha1.NodeConfig, map[string]*nodeInfo) {
	nc := &v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{Name: "motd", Generation: 3, CreationTimestamp: metav1.Time{Time: noon}}}
	nc.Spec.NodeSelector = &metav1.LabelSelector{MatchLabels: map[string]string{"role": "web"}}
	nc.Status.Nodes = entries
	nodes := map[string]*nodeInfo{}
	for name, role := range map[string]string{"a": "web", "b": "web", "c": "db"} {
		nodes[name] = &nodeInfo{uid: types.UID(name), ready: true, created: noon, labels: labels.Set{"role": role}}
	}
	return nc, nodes
}

func TestSummarize(t *testing.T) {
	type nodes = map[string]*nodeInfo
	type states = map[string]*nodeState
	for _, tt := range []struct {
		name    string
		entries results
		edit    func(*v1alpha1.NodeConfig, nodes)
		states  states
		counts  v1alpha1.NodeCounts
		ready   string // status, reason and message
		gone    string
	}{
		{name: "applied", entries: results{"a": resultAt(0, nil), "b": resultAt(0, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 2}, ready: "True Applied all 2 nodes have applied generation 3"},
		{name: "no result yet", entries: results{"a": resultAt(0, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: no result yet"},
		{name: "results of the previous generation", entries: results{"a": resultAt(0, older), "b": resultAt(0, func(s *v1alpha1.NodeStatus) { failed(s); older(s) })},
			counts: v1alpha1.NodeCounts{Matched: 2, Pending: 2}, ready: "False Pending 2 of 2 nodes are pending, such as a: no result yet"},
		{name: "a failure", entries: results{"a": resultAt(0, nil), "b": resultAt(0, failed)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device"},
		{name: "a failure and no result", entries: results{"b": resultAt(0, failed)},
			counts: v1alpha1.NodeCounts{Matched: 2, Failed: 1, Pending: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device"},
		{name: "a pending restart", entries: results{"a": resultAt(0, nil), "b": resultAt(0, func(s *v1alpha1.NodeStatus) { s.RestartPending = true })},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: a restart is pending"},
		{name: "a node that was just selected", entries: results{"a": resultAt(0, nil), "b": resultAt(0, func(s *v1alpha1.NodeStatus) { s.Reason = v1alpha1.ReasonNotSelected })},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: no result yet"},
		{name: "a reimaged node", entries: results{"a": resultAt(time.Second, nil), "b": resultAt(0, func(s *v1alpha1.NodeStatus) { s.BootID = "old" })},
			edit:   func(_ *v1alpha1.NodeConfig, all nodes) { all["b"].bootID = "new" },
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: no result since the node booted"},
		{name: "a Node that is not Ready", entries: results{"a": resultAt(time.Second, nil), "b": resultAt(0, nil)},
			edit:   func(_ *v1alpha1.NodeConfig, all nodes) { all["b"].ready = false },
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: the Node is not Ready"},
		{name: "a failure that made the Node unready", entries: results{"a": resultAt(time.Second, nil), "b": resultAt(0, failed)},
			edit:   func(_ *v1alpha1.NodeConfig, all nodes) { all["b"].ready = false },
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device"},
		{name: "a node that has seen new data", entries: results{"a": resultAt(time.Second, nil), "b": resultAt(0, func(s *v1alpha1.NodeStatus) { s.Reason = v1alpha1.ReasonOutdated })},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: referenced data has changed"},
		{name: "a node that has missed new data", entries: results{"a": resultAt(time.Second, nil), "b": resultAt(0, func(s *v1alpha1.NodeStatus) { s.TriggerDigest = "old" })},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: referenced data has changed"},
		{name: "a reboot is required", entries: results{"a": resultAt(time.Second, nil), "b": resultAt(0, func(s *v1alpha1.NodeStatus) {
			s.LastResult, s.Reason, s.Message = v1alpha1.Error, v1alpha1.ReasonRebootRequired, "in use"
		})},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1, RebootRequired: 1}, ready: "False RebootRequired 1 of 2 nodes need a reboot, such as b: in use"},
		{name: "suspended", entries: results{"a": resultAt(0, nil), "b": resultAt(0, nil)}, edit: func(nc *v1alpha1.NodeConfig, _ nodes) { nc.Spec.Suspend = true },
			counts: v1alpha1.NodeCounts{Matched: 2, Pending: 2}, ready: "False Suspended spec.suspend is true"},
		{name: "no selector", entries: results{"a": resultAt(0, nil), "b": resultAt(0, nil), "c": resultAt(0, nil)}, edit: func(nc *v1alpha1.NodeConfig, _ nodes) { nc.Spec.NodeSelector = nil },
			counts: v1alpha1.NodeCounts{Matched: 3, Ready: 3}, ready: "True Applied all 3 nodes have applied generation 3"},
		{name: "an invalid selector, which every node reports", entries: results{"a": resultAt(0, failed), "b": resultAt(0, failed), "c": resultAt(0, failed)},
			edit:   func(nc *v1alpha1.NodeConfig, _ nodes) { nc.Spec.NodeSelector.MatchLabels["-"] = "-" },
			counts: v1alpha1.NodeCounts{Matched: 3, Failed: 3}, ready: "False Failed 3 of 3 nodes failed, such as a: write /etc/motd: no space left on device"},
		{name: "no node", edit: func(_ *v1alpha1.NodeConfig, all nodes) { delete(all, "a"); delete(all, "b") },
			ready: "True NoNodes spec.nodeSelector matches no node"},
		{name: "nodes that are gone, and one that matched before", entries: results{"a": resultAt(0, nil), "b": resultAt(0, nil), "c": resultAt(0, nil), "d": resultAt(0, failed), "e": resultAt(0, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 2}, ready: "True Applied all 2 nodes have applied generation 3", gone: "d e"},
		{name: "the result of an earlier node of the same name", entries: results{"a": resultAt(0, nil), "b": resultAt(0, nil)},
			edit:   func(_ *v1alpha1.NodeConfig, all nodes) { all["b"].created = noon.Add(time.Hour) },
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: no result yet", gone: "b"},
		{name: "a node whose clock is late", entries: results{"a": resultAt(0, nil), "b": resultAt(-time.Minute, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 2}, ready: "True Applied all 2 nodes have applied generation 3"},
		{name: "NodeStates", states: states{"a": {owner: "a", results: results{"motd": resultAt(0, nil)}}, "b": {owner: "b", results: results{"motd": resultAt(0, failed), "other": resultAt(time.Hour, nil)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device"},
		{name: "the NodeState of an earlier Node of the same name", states: states{"a": {owner: "a", results: results{"motd": resultAt(0, nil)}}, "b": {owner: "earlier", results: results{"motd": resultAt(0, nil)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: no result yet"},
		{name: "NodeStates with the result of an earlier NodeConfig of the same name", states: states{"a": {owner: "a", results: results{"motd": resultAt(0, nil)}}, "b": {owner: "b", results: results{"motd": resultAt(-time.Hour, nil)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes are pending, such as b: no result yet"},
		{name: "the newer of two results", entries: results{"a": resultAt(time.Minute, nil), "b": resultAt(0, nil)},
			states: states{"a": {owner: "a", results: results{"motd": resultAt(0, failed)}}, "b": {owner: "b", results: results{"motd": resultAt(time.Minute, failed)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			nc, all := web(tt.entries)
			if tt.edit != nil {
				tt.edit(nc, all)
			}
			s := summarize(nc, all, tt.states, new(v1alpha1.RolloutPolicy), noon)
			if diff := cmp.Diff(&tt.counts, s.Counts); diff != "" {
				t.Errorf("counts, -want +got:\n%s", diff)
			}
			if got := s.Conditions[0]; strings.Join([]string{string(got.Status), got.Reason, got.Message}, " ") != tt.ready || got.Type != "Ready" || got.ObservedGeneration != 3 {
				t.Errorf("%+v, want %s", got, tt.ready)
			}
			var others string
			for _, c := range s.Conditions[1:] {
				others += c.Type + "=" + string(c.Status)
			}
			kstatus := map[string]string{"Failed": "Stalled=True", "Pending": "Reconciling=True", "RebootRequired": "Reconciling=True"}
			if want := kstatus[s.Conditions[0].Reason]; others != want || s.ObservedGeneration != 3 {
				t.Errorf("conditions %q for generation %d, want %q", others, s.ObservedGeneration, want)
			}
			names := staleResults(nc, all)
			slices.Sort(names)
			if got := strings.Join(names, " "); got != tt.gone {
				t.Errorf("removes the results of %s, want %s", got, tt.gone)
			}
		})
	}
}

// An unchanged summary keeps its transition times, so it causes no write.
func TestSummarize_onlyOnChange(t *testing.T) {
	nc, nodes := web(results{"a": resultAt(0, nil)})
	first := summarize(nc, nodes, nil, new(v1alpha1.RolloutPolicy), noon)
	nc.Status.Conditions = first.Conditions
	if again := summarize(nc, nodes, nil, new(v1alpha1.RolloutPolicy), noon.Add(time.Hour)); !cmp.Equal(again, first) {
		t.Errorf("summary changed (-first +second):\n%s", cmp.Diff(first, again))
	}
	nc.Generation++
	if edited := summarize(nc, nodes, nil, new(v1alpha1.RolloutPolicy), noon.Add(time.Hour)).Conditions[0]; !edited.LastTransitionTime.Time.Equal(noon) || edited.ObservedGeneration != 4 {
		t.Errorf("after an edit: %+v", edited)
	}
}

func TestSummarize_oneClockDoesNotOutvoteTheOthers(t *testing.T) {
	for _, ahead := range []time.Duration{time.Minute, 1000 * time.Hour} {
		odd := resultAt(ahead, func(s *v1alpha1.NodeStatus) { s.TriggerDigest = "other" })
		nc, nodes := web(results{"a": odd, "b": resultAt(0, nil), "c": resultAt(0, nil)})
		nc.Spec.NodeSelector = nil

		if got := summarize(nc, nodes, nil, new(v1alpha1.RolloutPolicy), noon).Counts; got.Ready != 2 {
			t.Errorf("%s ahead: %+v", ahead, got)
		}
	}
}

func TestSummarize_notReadyNodes(t *testing.T) {
	for name, tt := range map[string]struct {
		down        string
		result      func(*v1alpha1.NodeStatus) // of node a
		phase       v1alpha1.Phase
		state       v1alpha1.RolloutState
		maxNotReady int32
		want        bool
	}{
		"after its update":        {down: "a", want: true},
		"most of them":            {down: "a b"},
		"all of them":             {down: "a b c", maxNotReady: 3},
		"in a halted rollout":     {down: "a", state: v1alpha1.RolloutHalted},
		"before its update":       {down: "a", result: older},
		"which is tolerated":      {down: "a", result: older, maxNotReady: 1, state: v1alpha1.RolloutBlocked, want: true},
		"during its update":       {down: "a", result: older, maxNotReady: 1, phase: v1alpha1.PhaseUpdating},
		"after a failure":         {down: "a", result: failed, maxNotReady: 1},
		"while a Ready one waits": {down: "b", result: older, maxNotReady: 2},
	} {
		applied := resultAt(0, func(s *v1alpha1.NodeStatus) { s.Reason = v1alpha1.ReasonApplied })
		nc, nodes := web(results{"a": applied, "b": applied, "c": applied})
		nc.Spec = v1alpha1.NodeConfigSpec{Rollout: &v1alpha1.Rollout{}}

		if tt.result != nil {
			nc.Status.Nodes["a"] = resultAt(0, tt.result)
		}

		for node := range strings.FieldsSeq(tt.down) {
			nodes[node].ready = false
		}

		policy := &v1alpha1.RolloutPolicy{Spec: v1alpha1.RolloutPolicySpec{MaxNotReady: tt.maxNotReady}}
		if tt.state != "" {
			policy.Status.Rollouts = []v1alpha1.RolloutProgress{{ObservedGeneration: 3, State: tt.state}}
		}

		states := map[string]*nodeState{"a": {rollouts: map[string]v1alpha1.NodeRollout{"motd": {Phase: tt.phase}}}}

		if ready := summarize(nc, nodes, states, policy, noon).Conditions[0]; (ready.Status == metav1.ConditionTrue) != tt.want {
			t.Errorf("%s: %+v", name, ready)
		}
	}
}

func TestSummarize_orphaned(t *testing.T) {
	nc, nodes := web(results{"a": resultAt(0, nil), "b": resultAt(0, nil)})
	left := map[string]v1alpha1.ObjectList{"motd": "user ops"}
	states := map[string]*nodeState{"a": {owner: "earlier", orphaned: left}, "c": {owner: "c", orphaned: left}}

	got := summarize(nc, nodes, states, new(v1alpha1.RolloutPolicy), noon).Conditions[1].Message
	if want := "orphaned on c: user ops; to remove these items, run: keel rollout prune motd"; got != want {
		t.Errorf("got %q", got)
	}
}

func TestSummarize_waitsForADeselectedNodeToPrune(t *testing.T) {
	pruned := func(s *v1alpha1.NodeStatus) { s.Reason = v1alpha1.ReasonNotSelected }

	postponed := func(s *v1alpha1.NodeStatus) {
		s.LastResult = v1alpha1.Error
		s.Reason = v1alpha1.ReasonWaiting
	}

	for name, tt := range map[string]struct {
		entries     results
		noPrune     bool
		nodeDown    bool
		agentDown   bool
		wantPending bool
		wantNamed   bool
	}{
		"has not seen the new selector": {entries: results{"c": resultAt(0, older)}, wantPending: true},
		"has not seen its new labels":   {entries: results{"c": resultAt(0, nil)}, wantPending: true},
		"waits for the replacement":     {entries: results{"c": resultAt(0, postponed)}, wantPending: true},
		"has pruned":                    {entries: results{"c": resultAt(0, pruned)}},
		"was never selected":            {entries: results{}},
		"need not prune":                {entries: results{"c": resultAt(0, older)}, noPrune: true},
		"is down":                       {entries: results{"c": resultAt(0, older)}, nodeDown: true, wantNamed: true},
		"is down after pruning":         {entries: results{"c": resultAt(0, pruned)}, nodeDown: true},
		"has no agent":                  {entries: results{"c": resultAt(0, older)}, agentDown: true, wantNamed: true},
	} {
		tt.entries["a"] = resultAt(0, nil)
		tt.entries["b"] = resultAt(0, nil)

		nc, nodes := web(tt.entries)
		nc.Spec.Prune = !tt.noPrune
		nodes["c"].ready = !tt.nodeDown
		nodes["c"].agentDown = tt.agentDown

		got := summarize(nc, nodes, nil, new(v1alpha1.RolloutPolicy), noon)
		if got.Counts.Ready != 2 || (got.Counts.Pending == 1) != tt.wantPending {
			t.Errorf("a node that %s: got %+v", name, got.Counts)
		}

		message := meta.FindStatusCondition(got.Conditions, v1alpha1.ReadyCondition).Message
		if strings.HasSuffix(message, "have no agent: c") != tt.wantNamed {
			t.Errorf("a node that %s: got the message %q", name, message)
		}
	}
}
