package controller

import (
	"cmp"
	"context"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// machines delivers the kata configurations of 5-Spot's ScheduledMachines. Their Nodes are
// in other clusters, and none of these delays another.
type machines struct {
	*site
	events  *kubeclient.EventRecorder
	table   table[machine]
	all     map[string]*machine
	remotes map[string]*remote // by "namespace/cluster"
}

func newMachines(ctx context.Context, s *site, events *kubeclient.EventRecorder) *machines {
	p := &machines{site: s, events: events, all: map[string]*machine{}, remotes: map[string]*remote{}}
	p.table.row, p.table.same = newMachine, sameMachine
	feed := kubeclient.Watch{Group: machineGroup(), Resource: "scheduledmachines", Example: &machineObject{}}
	feed.OnResult = func(err error) {
		if apierrors.IsNotFound(err) {
			err = nil // 5-Spot is not installed, or not yet
		}
		s.client.RecordResult(feed.Resource, err)
	}
	follow(ctx, s, &p.table, feed)
	return p
}

// refresh gives each cluster its machines.
func (p *machines) refresh(ctx context.Context, _ []string) {
	if changed, synced := p.table.take(p.all); !synced || len(changed) == 0 {
		return
	}
	groups := map[string][]*machine{}
	for _, m := range p.all {
		if m.cluster != "" {
			id := m.namespace + "/" + m.cluster
			groups[id] = append(groups[id], m)
		}
	}
	for id, r := range p.remotes {
		if groups[id] == nil && !r.set(nil) { // it has released its Nodes
			delete(p.remotes, id)
		}
	}
	for id, group := range groups {
		slices.SortFunc(group, func(a, b *machine) int { return cmp.Or(a.created.Compare(b.created), strings.Compare(a.name, b.name)) })
		if r := p.remotes[id]; r != nil && r.set(group) {
			continue
		}
		if slices.ContainsFunc(group, func(m *machine) bool { return m.kata }) { // others need no connection
			r := &remote{machines: p, namespace: group[0].namespace, cluster: group[0].cluster}
			r.set(group)
			p.remotes[id] = r
			p.running.Go(func() { r.run(ctx) })
		}
	}
}
