package controller

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

var noon = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

// said returns a result at a time after noon, for generation 3.
func said(after time.Duration, edit func(*v1alpha1.NodeStatus)) v1alpha1.NodeStatus {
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
func web(entries results) (*v1alpha1.NodeConfig, map[string]*node) {
	nc := &v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{Name: "motd", Generation: 3, CreationTimestamp: metav1.Time{Time: noon}}}
	nc.Spec.NodeSelector = &metav1.LabelSelector{MatchLabels: map[string]string{"role": "web"}}
	nc.Status.Nodes = entries
	nodes := map[string]*node{}
	for name, role := range map[string]string{"a": "web", "b": "web", "c": "db"} {
		nodes[name] = &node{uid: types.UID(name), created: noon, labels: labels.Set{"role": role}}
	}
	return nc, nodes
}

func TestSummarize(t *testing.T) {
	type nodes = map[string]*node
	type states = map[string]*nodeState
	for _, tt := range []struct {
		name    string
		entries results
		edit    func(*v1alpha1.NodeConfig, nodes)
		states  states
		counts  v1alpha1.NodeCounts
		ready   string // status, reason and message
		moving  string // reason of Progressing
		gone    string
	}{
		{name: "applied", entries: results{"a": said(0, nil), "b": said(0, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 2}, ready: "True Applied all 2 nodes have applied generation 3", moving: "Complete"},
		{name: "no result yet", entries: results{"a": said(0, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes have not applied generation 3, such as b", moving: "Pending"},
		{name: "results of the previous generation", entries: results{"a": said(0, older), "b": said(0, func(s *v1alpha1.NodeStatus) { failed(s); older(s) })},
			counts: v1alpha1.NodeCounts{Matched: 2, Pending: 2}, ready: "False Pending 2 of 2 nodes have not applied generation 3, such as a", moving: "Pending"},
		{name: "a failure", entries: results{"a": said(0, nil), "b": said(0, failed)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device", moving: "Complete"},
		{name: "a failure and no result", entries: results{"b": said(0, failed)},
			counts: v1alpha1.NodeCounts{Matched: 2, Failed: 1, Pending: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device", moving: "Pending"},
		{name: "a pending restart", entries: results{"a": said(0, nil), "b": said(0, func(s *v1alpha1.NodeStatus) { s.RestartPending = true })},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes have not applied generation 3, such as b", moving: "Pending"},
		{name: "a node that was just selected", entries: results{"a": said(0, nil), "b": said(0, func(s *v1alpha1.NodeStatus) { s.Message = "nodeSelector does not match this node" })},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes have not applied generation 3, such as b", moving: "Pending"},
		{name: "suspended", entries: results{"a": said(0, nil), "b": said(0, nil)}, edit: func(nc *v1alpha1.NodeConfig, _ nodes) { nc.Spec.Suspend = true },
			counts: v1alpha1.NodeCounts{Matched: 2, Pending: 2}, ready: "False Suspended spec.suspend is true", moving: "Suspended"},
		{name: "no selector", entries: results{"a": said(0, nil), "b": said(0, nil), "c": said(0, nil)}, edit: func(nc *v1alpha1.NodeConfig, _ nodes) { nc.Spec.NodeSelector = nil },
			counts: v1alpha1.NodeCounts{Matched: 3, Ready: 3}, ready: "True Applied all 3 nodes have applied generation 3", moving: "Complete"},
		{name: "an invalid selector, which every node reports", entries: results{"a": said(0, failed), "b": said(0, failed), "c": said(0, failed)},
			edit:   func(nc *v1alpha1.NodeConfig, _ nodes) { nc.Spec.NodeSelector.MatchLabels["-"] = "-" },
			counts: v1alpha1.NodeCounts{Matched: 3, Failed: 3}, ready: "False Failed 3 of 3 nodes failed, such as a: write /etc/motd: no space left on device", moving: "Complete"},
		{name: "no node", edit: func(_ *v1alpha1.NodeConfig, all nodes) { delete(all, "a"); delete(all, "b") },
			ready: "True NoNodes spec.nodeSelector matches no node", moving: "Complete"},
		{name: "nodes that are gone, and one that matched before", entries: results{"a": said(0, nil), "b": said(0, nil), "c": said(0, nil), "d": said(0, failed), "e": said(0, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 2}, ready: "True Applied all 2 nodes have applied generation 3", moving: "Complete", gone: "d e"},
		{name: "the result of an earlier node of the same name", entries: results{"a": said(0, nil), "b": said(0, nil)},
			edit:   func(_ *v1alpha1.NodeConfig, all nodes) { all["b"].created = noon.Add(time.Hour) },
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes have not applied generation 3, such as b", moving: "Pending", gone: "b"},
		{name: "a node whose clock is late", entries: results{"a": said(0, nil), "b": said(-time.Minute, nil)},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 2}, ready: "True Applied all 2 nodes have applied generation 3", moving: "Complete"},
		{name: "NodeStates", states: states{"a": {owner: "a", results: results{"motd": said(0, nil)}}, "b": {owner: "b", results: results{"motd": said(0, failed), "other": said(time.Hour, nil)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device", moving: "Complete"},
		{name: "the NodeState of an earlier Node of the same name", states: states{"a": {owner: "a", results: results{"motd": said(0, nil)}}, "b": {owner: "earlier", results: results{"motd": said(0, nil)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes have not applied generation 3, such as b", moving: "Pending"},
		{name: "NodeStates with the result of an earlier NodeConfig of the same name", states: states{"a": {owner: "a", results: results{"motd": said(0, nil)}}, "b": {owner: "b", results: results{"motd": said(-time.Hour, nil)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Pending: 1}, ready: "False Pending 1 of 2 nodes have not applied generation 3, such as b", moving: "Pending"},
		{name: "the newer of two results", entries: results{"a": said(time.Minute, nil), "b": said(0, nil)},
			states: states{"a": {owner: "a", results: results{"motd": said(0, failed)}}, "b": {owner: "b", results: results{"motd": said(time.Minute, failed)}}},
			counts: v1alpha1.NodeCounts{Matched: 2, Ready: 1, Failed: 1}, ready: "False Failed 1 of 2 nodes failed, such as b: write /etc/motd: no space left on device", moving: "Complete"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			nc, all := web(tt.entries)
			if tt.edit != nil {
				tt.edit(nc, all)
			}
			s := summarize(nc, all, tt.states, noon)
			if diff := cmp.Diff(&tt.counts, s.Counts); diff != "" {
				t.Errorf("counts, -want +got:\n%s", diff)
			}
			if got := s.Conditions[0]; strings.Join([]string{string(got.Status), got.Reason, got.Message}, " ") != tt.ready || got.Type != "Ready" || got.ObservedGeneration != 3 {
				t.Errorf("%+v, want %s", got, tt.ready)
			}
			if got := s.Conditions[1]; got.Reason != tt.moving || got.Type != "Progressing" || (got.Status == metav1.ConditionTrue) != (tt.moving == "Pending") {
				t.Errorf("%+v, want %s", got, tt.moving)
			}
			names := gone(nc, all)
			slices.Sort(names)
			if got := strings.Join(names, " "); got != tt.gone {
				t.Errorf("removes the results of %s, want %s", got, tt.gone)
			}
		})
	}
}

// The same summary again keeps the time of the last transition, so that it is not written.
func TestSummarize_onlyOnChange(t *testing.T) {
	nc, nodes := web(results{"a": said(0, nil)})
	first := summarize(nc, nodes, nil, noon)
	nc.Status.Conditions = first.Conditions
	if again := summarize(nc, nodes, nil, noon.Add(time.Hour)); text(again) != text(first) {
		t.Errorf("first %s\nthen  %s", text(first), text(again))
	}
	nc.Generation++
	if edited := summarize(nc, nodes, nil, noon.Add(time.Hour)).Conditions[0]; !edited.LastTransitionTime.Time.Equal(noon) || edited.ObservedGeneration != 4 {
		t.Errorf("after an edit: %+v", edited)
	}
}

// While the Nodes cannot be read, the result of a new one would look like that of one that is
// gone, and "all nodes" might be too few.
func TestSummaryTarget_unreadNodes(t *testing.T) {
	client, err := kubeclient.New(&rest.Config{}, "", kubeclient.Options{Scheme: scheme(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	nc, nodes := web(results{"new": said(0, nil)})
	s := (&controller{env: plugin.Env{Now: time.Now}}).newSite(client, nil)
	s.nodes = nodes
	target := &summaryTarget{c: &nodeConfigs{site: s}, now: nc}
	for _, trouble := range []error{errors.New("no connection"), nil} {
		client.RecordResult(nodesFeed().String(), trouble)
		wait := (*drift.Wait)(nil)
		if _, _, err := target.Observe(t.Context()); errors.As(err, &wait) != (trouble != nil) {
			t.Errorf("with the problem %v: %v", trouble, err)
		}
	}
}

// A NodeConfig is looked at when something has changed, and again after 10 s at the
// earliest.
func TestNodeConfigs_schedule(t *testing.T) {
	now := noon
	client, err := kubeclient.New(&rest.Config{}, "", kubeclient.Options{Scheme: scheme()})
	if err != nil {
		t.Fatal(err)
	}
	s := (&controller{env: plugin.Env{Now: func() time.Time { return now }}, times: times{status: 10 * time.Second}}).newSite(client, nil)
	ended, end := context.WithCancel(t.Context())
	end() // the test plays the API server
	c := newNodeConfigs(ended, s)
	config := func(uid types.UID, version string) *v1alpha1.NodeConfig {
		nc := &v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{Name: "motd", UID: uid, ResourceVersion: version}}
		s := summarize(nc, nil, nil, noon) // nothing to write
		nc.Status.Counts, nc.Status.Conditions = s.Counts, s.Conditions
		return nc
	}
	look := func(want string) {
		t.Helper()
		if got := s.loop.Schedule.String(); !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%s: schedule\n%s, want %s", now.Format(time.TimeOnly), got, want)
		}
	}
	do := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		c.refresh(t.Context(), nil)
	}
	s.parts = append(s.parts, c)
	s.table.wake = s.wake
	do(s.table.Replace(nil, "1"))
	do(c.configTable.Replace([]any{config("u1", "1")}, "1"))
	look("") // the NodeStates were not read yet
	do(c.stateTable.Replace(nil, "1"))
	look("2026-10-15T12:00:00Z  new        NodeConfig motd")
	s.loop.Pass(t.Context())
	look("2026-10-15T13:00:00Z")

	now = now.Add(3 * time.Second)
	do(c.stateTable.Add(&v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{Name: "a", ResourceVersion: "2"}}))
	look("2026-10-15T12:00:10Z  changed    NodeConfig motd")
	do(c.configTable.Add(config("u2", "3"))) // recreated: its status may be that of the earlier one
	look("2026-10-15T12:00:03Z")
	do(c.configTable.Delete(config("u2", "4")))
	look("")
}
