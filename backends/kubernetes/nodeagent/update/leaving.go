package update

import (
	"context"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/transaction"
)

// awaited returns the NodeConfigs that must succeed before c, which may be nil, is pruned.
func (m *Manager) awaited(ctx context.Context, c *nodeconfig.Config) []string {
	if c == nil || c.Intent != nodeconfig.Leaving {
		return nil
	}

	return m.Catalog.Awaited(ctx, c.Name)
}

func (m *Manager) explainDelay(c *nodeconfig.Config, awaited []string) string {
	switch {
	case m.Coordinator == nil:
		return transaction.ExplainDelay(awaited, transaction.PruneCommand(m.Env, c.Name))
	case c.Deleted:
		return transaction.ExplainDelay(awaited, "keel rollout prune "+c.Name)
	default:
		return transaction.ExplainDelay(awaited, "keel node prune "+c.Name+" on the node")
	}
}

// replacingSlots does the controller's job of letting leaving NodeConfigs share a slot with those that they wait for.
// It returns that slot, if there is one.
func (m *Manager) replacingSlots(ctx context.Context) []v1alpha1.SlotSpec {
	var awaited, leaving []string

	for _, name := range m.Catalog.Leaving() {
		if names := m.Catalog.Awaited(ctx, name); len(names) > 0 && m.manages(m.Catalog.Desired(name)) {
			awaited = append(awaited, names...)
			leaving = append(leaving, name)
		}
	}

	slices.Sort(awaited)
	awaited = slices.Compact(awaited)

	isSuspected := func(name string) bool {
		s, _ := m.store.load(name) // a lost state has no suspicion
		return s.Retry != nil
	}

	if len(leaving) == 0 || (len(awaited) > 1 && slices.ContainsFunc(awaited, isSuspected)) {
		return nil
	}

	var slot v1alpha1.SlotSpec
	for _, name := range slices.Concat(awaited, leaving) {
		slot.Revisions = append(slot.Revisions, v1alpha1.SlotRevision{NodeConfig: name})
	}

	return []v1alpha1.SlotSpec{slot}
}

// hasMissedPruning reports whether a leaving NodeConfig waits only for the given one, but was not in its slot. That
// happens if the deletion arrives late, and the update may then have failed only because the old NodeConfig remained.
func (m *Manager) hasMissedPruning(ctx context.Context, s *state) bool {
	return slices.ContainsFunc(m.Catalog.Leaving(), func(name string) bool {
		mayShare := m.manages(m.Catalog.Desired(name)) && !s.Attempt.Slot.Covers(name)

		return mayShare && slices.Equal(m.Catalog.Awaited(ctx, name), []string{s.Name})
	})
}
