package update

import (
	"context"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/host"
)

// followRename moves the state and the undo log of a renamed NodeConfig to its new name, so that its last update can
// still be undone. The node sees a rename as one deleted NodeConfig and another with the same content.
func (m *Manager) followRename(ctx context.Context, deleted string) {
	old, err := m.store.load(deleted)
	if err != nil || old.SlotID == 0 || old.Current == nil || old.Attempt != nil {
		return
	}

	for _, name := range m.Catalog.Names() {
		c := m.Catalog.Desired(name)

		successor := m.successorOf(&old, c)
		if successor == nil {
			continue
		}

		if err := m.store.replace(ctx, deleted, successor); err != nil {
			m.Env.Log.Error("failed to keep the undo log of a renamed NodeConfig", "target", name, "err", err)
		}

		m.soakMonitor.forget(deleted)
		delete(m.applied, deleted)
		m.publish(name, new(m.evaluate(ctx, c).report))

		return
	}
}

// successorOf checks whether c is a deleted NodeConfig under a new name; old is the deleted one's
// state. If so, it returns a state for c that includes the last update from old, so that the update
// can still be undone. It returns nil if, for example, the content differs or c has had an update
// of its own.
func (m *Manager) successorOf(old *state, c *nodeconfig.Config) *state {
	if !m.manages(c) || c.Intent != nodeconfig.Apply {
		return nil
	}

	revision, err := c.Revision()
	if err != nil || revision.Checksum != old.Current.Checksum {
		return nil
	}

	s := m.store.stateOf(c)
	if hasOwnUpdate := s.SlotID != 0 || s.Attempt != nil || s.LastFailed; hasOwnUpdate {
		return nil
	}

	s.Current = revision
	s.Previous = old.Previous
	s.SlotID = old.SlotID
	s.Disruptive = old.Disruptive
	s.Unverified = old.Unverified
	s.Irreversible = old.Irreversible
	s.Replaces = old.Replaces
	s.RanBefore = old.RanBefore

	return s
}

// replace moves the state directory of a deleted NodeConfig, with its undo log, to the NodeConfig that replaces it
// after a rename. If the move is interrupted, the new NodeConfig commits its revision again, at worst without the undo
// log.
func (st *store) replace(ctx context.Context, deleted string, successor *state) error {
	from := st.watchdog(deleted)
	log := from.Log()

	records, err := log.Records()
	if err != nil {
		return err
	}

	// Mark the changes to the old name's inventory as already reverted. If an undo restored that inventory, the agent
	// would find a deleted NodeConfig in it, and prune its objects.
	list := inventory.ListPath(nodeconfig.FileName(deleted))
	records = slices.DeleteFunc(records, func(r *host.UndoRecord) bool { return r.Path() != list })

	if err := log.SetDone(ctx, true, records...); err != nil {
		return err
	}

	if err := from.MoveTo(st.watchdog(successor.Name)); err != nil {
		return err
	}

	st.delete(deleted)

	return st.save(ctx, successor)
}
