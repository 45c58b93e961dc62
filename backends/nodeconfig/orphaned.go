package nodeconfig

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// OrphanedField is the parent of the fields for what a NodeConfig no longer declares. No resource can
// have this name.
const OrphanedField = "orphaned"

// Orphaned returns the objects that a report lists as orphaned: still on the host, but no longer declared.
func Orphaned(r drift.Report) (labels []string) {
	for _, f := range r {
		if len(f.Path) == 2 && f.Path[0] == OrphanedField {
			labels = append(labels, f.Path[1])
		}
	}

	return labels
}

// orphaned returns the entries that are no longer declared, and still have to be reported or pruned.
func (l *inventorySync) orphaned(ctx context.Context) []inventory.Entry {
	entries := l.left()
	if len(entries) == 0 {
		return nil
	}

	lists := sync.OnceValue(l.successorLists)

	entries = slices.DeleteFunc(entries, func(e inventory.Entry) bool {
		if e.Kept != "" {
			return !l.isStillKept(ctx, e)
		}

		return e.Pruned || l.wasNeverChanged(e) || (!l.prunes(e) && l.isGone(ctx, e, lists()))
	})

	// A command that follows other resources is worth mentioning only with them.
	leader := func(e inventory.Entry) bool { return len(e.Watches) == 0 || e.Kept != "" }
	if !l.prune && !slices.ContainsFunc(entries, leader) {
		return nil
	}

	return entries
}

// wasNeverChanged reports whether an object already was as declared. Keel has left nothing there to report or to prune.
// That stays true if the NodeConfig to which the object has moved changes it later in this pass.
func (l *inventorySync) wasNeverChanged(e inventory.Entry) bool {
	if o, err := l.open(e); err == nil && !o.Changed() {
		l.neverChanged.Store(e.ID, true)
	}

	_, found := l.neverChanged.Load(e.ID)

	return found
}

// successorLists returns the lists of the NodeConfigs that may declare what this one has left. Every pass needs
// them, so reading all lists would make it quadratic.
func (l *inventorySync) successorLists() []*inventory.List {
	var ids []handler.Claim
	for _, e := range l.left() {
		ids = append(ids, e.Claim)
	}

	skipped := map[string]bool{}
	for _, name := range l.host.Claims.Uninvolved(ids) {
		skipped[FileName(name)] = true
	}

	readable, _ := l.store.ListsExcept(skipped) // what only an unreadable one declares is still reported

	return readable
}

// isStillKept reports whether what pruning has kept is still on the host, and nobody is known to declare it.
func (l *inventorySync) isStillKept(ctx context.Context, e inventory.Entry) bool {
	if l.isMissing(ctx, e) {
		return false
	}

	if !e.Shared {
		return l.host.Claims.Holder(e.Claim) == ""
	}

	successor, err := l.successorOf(e)

	return err != nil || successor.notGiven
}

// isMissing reports whether the object of an entry certainly does not exist.
func (l *inventorySync) isMissing(ctx context.Context, e inventory.Entry) bool {
	if file := e.Claim.Location(); file != "" {
		_, err := l.host.Tree.Lstat(file)
		return host.IsMissing(err)
	}

	spec, _ := l.spec(e) // an unknown handler finds nothing

	finder, ok := spec.Handler.(handler.Finder)
	if !ok {
		return false
	}

	exists, err := finder.Exists(ctx, l.host.Handlers.Request(spec), e.Claim)

	return err == nil && !exists
}

// isGone reports whether nothing of an entry is known to be left on the host, or another NodeConfig has it.
func (l *inventorySync) isGone(ctx context.Context, e inventory.Entry, lists []*inventory.List) bool {
	if l.listedIn(lists, e.ID) != "" || l.isMissing(ctx, e) {
		return true
	}

	if e.IsScript() {
		if successor, _ := l.successorOf(e); successor.id != "" {
			return true
		}
	}

	o, err := l.open(e)
	if err != nil {
		return false
	}
	if e.Absent && !o.OwnsFiles() {
		return true
	}

	condition, err := o.Condition(ctx)
	return err == nil && condition == revert.Reverted
}

// keptField reports what pruning has kept. It is no drift, because no run would change it.
func keptField(nodeConfig string, e inventory.Entry) drift.Field {
	reason := fmt.Sprintf("kept %s; to accept that, run keel node prune --keep %s", e.Kept, nodeConfig)

	return drift.Field{Path: drift.Path{OrphanedField, e.Label}, Value: drift.Skip{Reason: reason}}
}

// keptObjects is the target that reports what pruning has kept of a NodeConfig that is gone.
type keptObjects struct {
	idle
	fields drift.State
}

func (r keptObjects) Observe(context.Context) (declared, observed drift.State, err error) {
	return r.fields, nil, nil
}

// keptObjects returns those targets. They have no documents, so every diff of the host shows them.
func (h *Applier) keptObjects(ctx context.Context, given []*Config) (targets []drift.Target) {
	isGiven := make(map[string]bool, len(given))

	for _, c := range given {
		if c != nil {
			isGiven[FileName(c.Name)] = true
		}
	}

	lists, _ := h.inventory().ListsExcept(isGiven) // only root can read them

	for _, list := range lists {
		if slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return e.Kept == "" }) {
			continue
		}

		target := keptObjects{idle: idle{id: list.Name}}
		for _, e := range h.storedInventorySync(list.Name).orphaned(ctx) {
			target.fields = append(target.fields, keptField(list.Name, e))
		}

		if len(target.fields) > 0 {
			targets = append(targets, target)
		}
	}

	return targets
}
