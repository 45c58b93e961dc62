package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// OrphanedField is the first path segment of the fields for objects that a NodeConfig no longer declares. No resource
// can have this name.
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

// observeOrphaned returns a report field for each file, package and so on that is still on the host
// although the NodeConfig no longer declares it. The field shows drift if Keel is going to prune
// the item, and otherwise says why the item stays.
func (s *inventorySync) observeOrphaned(ctx context.Context) (declared, observed drift.State, err error) {
	// Only root can read the inventory. For other users, that is ignored unless the NodeConfig asks for pruning.
	if s.loadErr != nil && (s.prune || !errors.Is(s.loadErr, fs.ErrPermission)) {
		err := fmt.Errorf("read the inventory: %w", s.loadErr)
		if s.prune {
			return nil, nil, err
		}

		return drift.State{{Path: drift.Path{OrphanedField}, Value: drift.Skip{Reason: err.Error()}}}, nil, nil
	}

	seen := map[string]bool{}

	// If two entries have the same label, only the first is reported. Sorting puts an entry that has yet to be pruned
	// before one that was kept.
	entries := s.orphaned(ctx)
	slices.SortStableFunc(entries, func(a, b inventory.Entry) int { return cmp.Compare(a.Kept, b.Kept) })

	for _, e := range entries {
		path := drift.Path{OrphanedField, e.Label}

		switch {
		case seen[e.Label]:
		case e.Kept != "":
			declared = append(declared, keptField(s.config.Name, e))
		case s.prunes(e):
			declared = append(declared, drift.Field{Path: path})
			observed = append(observed, drift.Field{Path: path, Value: "no longer declared"})
		case s.config.Deleted:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: "orphaned, because its NodeConfig was deleted"}})
		case s.prune:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: "orphaned, because when is false"}})
		default:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: orphanedHint}})
		}

		seen[e.Label] = true
	}

	return declared, observed, nil
}

const orphanedHint = "orphaned; set prune: true to prune it"

// orphaned returns the entries that are no longer declared, and still have to be reported or pruned.
func (s *inventorySync) orphaned(ctx context.Context) []inventory.Entry {
	entries := s.left()
	if len(entries) == 0 {
		return nil
	}

	listed := sync.OnceValue(func() listIndex { return newListIndex(s.successorLists()) })

	entries = slices.DeleteFunc(entries, func(e inventory.Entry) bool {
		if e.Kept != "" {
			return !s.isStillKept(ctx, e)
		}

		return e.Pruned || s.wasNeverChanged(e) || (!s.prunes(e) && s.isGone(ctx, e, listed()))
	})

	// A command that watches other resources is not worth reporting on its own, only together with other orphaned
	// objects.
	leader := func(e inventory.Entry) bool { return len(e.Watches) == 0 || e.Kept != "" }
	if !s.prune && !slices.ContainsFunc(entries, leader) {
		return nil
	}

	return entries
}

// wasNeverChanged reports whether the file, package or other object of e already was as declared,
// so that Keel never changed it and has nothing to revert.
func (s *inventorySync) wasNeverChanged(e inventory.Entry) bool {
	if len(e.Credentials) > 0 {
		return false // pruning revokes them, whoever has installed them
	}

	// Cache a true answer, because the object may have moved to another NodeConfig that changes it
	// later in this pass.
	if o, err := s.open(e); err == nil && !o.Changed() {
		s.neverChanged.Store(e.ID, true)
	}

	_, found := s.neverChanged.Load(e.ID)

	return found
}

// successorLists returns the stored inventories of the NodeConfigs that may now declare something
// that this one has dropped.
func (s *inventorySync) successorLists() []*inventory.List {
	// Skip the other lists. Every NodeConfig may get here in every pass, so reading all lists would
	// take quadratic time.
	var ids []handler.Claim
	for _, e := range s.left() {
		ids = append(ids, e.Claim)
	}

	skipped := map[string]bool{}
	for _, name := range s.applier.Claims.Uninvolved(ids) {
		skipped[FileName(name)] = true
	}

	readable, _ := s.store.ListsExcept(skipped) // unreadable lists cannot end the report of an orphan

	return readable
}

// isStillKept reports whether a file, package or other object that pruning could not remove must
// still be shown to the user: it still exists, and no NodeConfig is known to declare it.
func (s *inventorySync) isStillKept(ctx context.Context, e inventory.Entry) bool {
	if s.isMissing(ctx, e) {
		return false
	}

	if !e.Shared {
		return !s.applier.Claims.IsDeclared(e.Claim)
	}

	successors, err := s.successors(e)

	return err != nil || successors[e.ID].notGiven
}

// isMissing reports whether the object of an entry certainly does not exist.
func (s *inventorySync) isMissing(ctx context.Context, e inventory.Entry) bool {
	if file := e.Claim.Location(); file != "" {
		_, err := s.applier.Tree.Lstat(file)
		return host.IsMissing(err)
	}

	spec, _ := s.spec(e) // an unknown handler finds nothing

	finder, ok := spec.Handler.(handler.Finder)
	if !ok {
		return false
	}

	exists, err := finder.Exists(ctx, s.applier.Handlers.Request(spec), e.Claim)

	return err == nil && !exists
}

// isGone reports whether an orphaned object no longer needs to be reported, because it is missing, is back in its
// original state, or is declared by another NodeConfig.
func (s *inventorySync) isGone(ctx context.Context, e inventory.Entry, listed listIndex) bool {
	if listed.other(s.config.Name, e.ID) != "" || s.isMissing(ctx, e) {
		return true
	}

	if e.IsScript() {
		if successors, err := s.successors(e); err == nil && successors[e.ID].id != "" {
			return true
		}
	}

	o, err := s.open(e)
	if err != nil {
		return false
	}
	if e.Absent && !o.OwnsFiles() {
		return true
	}
	if len(e.Credentials) > 0 {
		return false
	}

	condition, err := o.Condition(ctx)
	return err == nil && condition == revert.Reverted
}

// keptField returns the field that reports an object that pruning has kept. The field is not drift, because no run
// would change the object.
func keptField(nodeConfig string, e inventory.Entry) drift.Field {
	reason := fmt.Sprintf("kept %s; to accept that, run keel node prune --keep %s", e.Kept, nodeConfig)

	return drift.Field{Path: drift.Path{OrphanedField, e.Label}, Value: drift.Skip{Reason: reason}}
}

// keptObjects is a target that reports the objects that pruning has kept for a NodeConfig that no longer exists.
type keptObjects struct {
	id     string
	fields drift.State
}

func (o keptObjects) ID() string { return o.id }

func (o keptObjects) Observe(context.Context) (declared, observed drift.State, err error) {
	return o.fields, nil, nil
}

// Plan returns no steps. It is never called, because objects that pruning has left on the host are not drift.
func (o keptObjects) Plan(context.Context, drift.Report) ([]drift.Step, error) { return nil, nil }

// keptObjects lets keel diff show what pruning could not remove after a NodeConfig was deleted. It
// returns one drift.Target for each NodeConfig that is not in given, and has nothing but such
// leftovers on the host.
func (a *Applier) keptObjects(ctx context.Context, given []*Config) (targets []drift.Target) {
	isGiven := make(map[string]bool, len(given))

	for _, c := range given {
		if c != nil {
			isGiven[FileName(c.Name)] = true
		}
	}

	lists, _ := a.inventory().ListsExcept(isGiven) // only root can read them

	for _, list := range lists {
		if slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return e.Kept == "" }) {
			continue
		}

		target := keptObjects{id: list.Name}
		for _, e := range a.storedInventorySync(list.Name).orphaned(ctx) {
			target.fields = append(target.fields, keptField(list.Name, e))
		}

		if len(target.fields) > 0 {
			targets = append(targets, target)
		}
	}

	return targets
}

// A KeptSetting is a file or line of sshd that a NodeConfig no longer declares, but that pruning has kept.
type KeptSetting struct {
	NodeConfig string
	Reason     string // names the file or line
}

// KeptSSHDSettings returns the settings of sshd that pruning has kept on a host. They still decide who can log in,
// although no document shows them.
func KeptSSHDSettings(tree *host.Tree) (kept []KeptSetting, _ error) {
	lists, err := inventory.Open(tree, nil).Lists()

	for _, list := range lists {
		for _, e := range list.Entries {
			file := e.Claim.Location()
			if e.Kept == "" || e.Shared || !accounts.IsSSHDConfig(file) {
				continue
			}

			if _, err := tree.Lstat(file); !host.IsMissing(err) {
				kept = append(kept, KeptSetting{NodeConfig: list.Name, Reason: e.Kept})
			}
		}
	}

	return kept, err
}
