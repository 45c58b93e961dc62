package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

func (c *Config) isKataConfig() bool { return strings.HasPrefix(c.Name, v1alpha1.KataRolloutPrefix) }

// prunesOnDeletion reports whether deleting the NodeConfig now would also revert its changes to the
// host.
func (m *Metadata) prunesOnDeletion() bool { return m.prune && m.intent() == Apply }

// leave empties c's spec and turns pruning on, so that applying c reverts what the NodeConfig has
// done to the host, which list records. It is used when the NodeConfig was deleted, or no longer
// selects the node.
func (c *Config) leave(list *inventory.List) {
	c.Intent = max(Leaving, c.intent())
	c.Spec = v1alpha1.NodeConfigSpec{Prune: true}
	c.packed = nil
	c.claims = nil
	c.declarations = nil
	c.commands = nil
	c.pins = nil
	c.partial = false
	c.DataKeys = nil
	c.sensitive = slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return e.Sensitive })

	c.retiresService = slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool {
		return e.Claim.Kind == handler.KindPackage || e.Claim.Kind == handler.KindUnit
	})

	// Pruning gets its own revision ID, because its success says nothing about the revision that the selected nodes
	// get.
	c.inputs += " leaving"
}

// HealthChecks returns the commands of spec.rollout that must pass after c is applied. A NodeConfig that leaves the
// host together with its packages or services has none, because its checks test what is being removed.
func (c *Config) HealthChecks() []string {
	if c.Rollout == nil || c.retiresService {
		return nil
	}

	return c.Rollout.HealthChecks
}

func (a *Applier) inventory() *inventory.Store { return inventory.Open(a.Tree, a.Handlers) }

// inventoryOf returns the inventory list of the named NodeConfig, or nil if the NodeConfig has never been applied to
// the host.
func (a *Applier) inventoryOf(name string) (*inventory.List, error) {
	list, err := a.inventory().Load(FileName(name))
	if err != nil || list.Name == "" {
		return nil, err
	}

	return list, nil
}

// Inventories returns the inventory of each NodeConfig that came from a.Source.
func (a *Applier) Inventories() ([]*inventory.List, error) {
	lists, err := a.inventory().Lists()

	return slices.DeleteFunc(lists, func(list *inventory.List) bool { return list.Owner.Source != a.Source }), err
}

// RecordPruneOptOut updates the inventory if a NodeConfig has turned pruning off, so that deleting the NodeConfig
// prunes nothing. A successful run would record this too, but the NodeConfig may be deleted before any run succeeds.
func (a *Applier) RecordPruneOptOut(ctx context.Context, d *Document) error {
	if d.prunesOnDeletion() {
		return nil
	}

	list, err := a.inventoryOf(d.Name)
	if list == nil || !list.Owner.Prune {
		return err
	}

	list.Owner.Prune = false
	list.Owner.Rollout = nil

	return a.inventory().Save(ctx, FileName(d.Name), list)
}

// Tombstone returns an empty Document that stands in for a deleted NodeConfig. Applying it reverts
// that NodeConfig's changes to the host, which list records. If needsSlot is true, the node must
// wait for its turn in a rollout, even if the NodeConfig had no spec.rollout.
func Tombstone(list *inventory.List, needsSlot bool) *Document {
	nc := v1alpha1.Tombstone(list.Name, list.Owner.UID, list.Owner.Rollout)

	d := &Document{
		Metadata: Metadata{
			Source:       list.Name,
			Name:         list.Name,
			Handler:      MultipleHandlers,
			UID:          nc.UID,
			Generation:   nc.Generation,
			Deleted:      true,
			AllowLockout: list.Owner.AllowLockout,
			prune:        true,
		},
		body:    body{Digest: "deleted"},
		remains: list,
	}

	if needsSlot || list.Owner.Rollout != nil {
		d.Rollout = nc.Spec.Rollout
	}

	return d
}

// deletedFromFolders finds the NodeConfigs that were deleted from a folder since keel apply last
// ran on it; given holds those that still exist. It returns an empty stand-in for each. Applying
// the stand-in reverts the NodeConfig's changes if it had spec.prune set, and otherwise reports
// them as orphaned.
func (a *Applier) deletedFromFolders(ctx context.Context, given []*Config) (tombstones []*Config) {
	folders := map[string]bool{}
	isGiven := make(map[string]bool, len(given))

	for _, c := range given {
		if c == nil {
			continue
		}

		isGiven[FileName(c.Name)] = true

		if c.folder != "" {
			folders[c.folder] = true
		}
	}

	if len(folders) == 0 || !a.isComplete(given) {
		return nil
	}

	lists, err := a.inventory().ListsExcept(isGiven)
	if err != nil && !errors.Is(err, fs.ErrPermission) { // only root can read the lists
		a.env.Note("inventory", "cannot tell whether NodeConfigs were deleted: "+err.Error())
	}

	for _, list := range lists {
		if slices.ContainsFunc(slices.Collect(maps.Keys(folders)), func(folder string) bool { return isLeftBy(list, folder) }) {
			tombstones = append(tombstones, a.folderTombstone(ctx, list))
		}
	}

	return tombstones
}

// isLeftBy reports whether a list has objects that a NodeConfig from the folder has left on the host.
func isLeftBy(list *inventory.List, folder string) bool {
	isOpen := func(e inventory.Entry) bool { return e.Kept == "" || e.Pruned }

	return localfile.IsWithin(list.Owner.Folder, folder) && slices.ContainsFunc(list.Entries, isOpen)
}

// PrunedFromFolder returns the names of the NodeConfigs that keel apply would prune as a whole, if a folder had only the
// named ones. It leaves out a NodeConfig that has never taken effect, because pruning it changes nothing.
func PrunedFromFolder(tree *host.Tree, folder string, names []string) (pruned []string, _ error) {
	isGiven := map[string]bool{}
	for _, name := range names {
		isGiven[FileName(name)] = true
	}

	store := inventory.Open(tree, nil)
	lists, err := store.ListsExcept(isGiven)

	for _, list := range lists {
		if list.Owner.Prune && isLeftBy(list, folder) && slices.ContainsFunc(list.Entries, store.HasTakenEffect) {
			pruned = append(pruned, list.Name)
		}
	}

	return pruned, err
}

// isComplete reports whether a NodeConfig that is missing from a command's input is known not to exist. It may otherwise
// be in an unreadable file, or in a document whose name is broken.
func (a *Applier) isComplete(given []*Config) bool {
	return a.env.ReadErr == nil && !slices.ContainsFunc(given, func(c *Config) bool { return c != nil && c.Name == "" })
}

func (a *Applier) folderTombstone(ctx context.Context, list *inventory.List) *Config {
	c := Tombstone(list, false).Unrendered()
	c.folder = list.Owner.Folder
	c.Spec.Prune = list.Owner.Prune

	if list.Owner.Prune {
		a.env.Note(c.Name, "this NodeConfig is no longer in "+c.folder+", and it asked to be pruned")
	} else if len(a.OrphanedByDeletion(ctx, c.Name)) > 0 {
		a.env.Note(c.Name, fmt.Sprintf("this NodeConfig is no longer in %s, but its objects remain: "+
			"remove them with keel node prune %s, or accept them by adding --keep", c.folder, c.Name))
	}

	return c
}

// Release records that a deleted NodeConfig no longer declares its objects, without pruning them. It returns the labels
// of the objects that are now orphaned. If there are none, it removes the NodeConfig's list.
func (a *Applier) Release(ctx context.Context, list *inventory.List) (labels []string, err error) {
	labels = a.OrphanedByDeletion(ctx, list.Name)

	if err := a.storedInventorySync(list.Name).update(ctx); err != nil || len(labels) > 0 {
		return labels, err
	}

	return nil, a.RemoveInventory(ctx, list.Name)
}

// PartlyPruned returns the names of the deleted NodeConfigs whose cleanup has finished, but had to
// leave something on the host, such as a file that someone else had edited.
func (a *Applier) PartlyPruned() (names []string, _ error) {
	lists, err := a.inventory().Lists()

	for _, list := range lists {
		if list.Owner.Source == "" && !slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return e.Kept == "" }) {
			names = append(names, list.Name)
		}
	}

	return names, err
}

// OrphanedByDeletion returns the labels of the objects that a deleted NodeConfig has left on the host.
func (a *Applier) OrphanedByDeletion(ctx context.Context, name string) (labels []string) {
	for _, e := range a.storedInventorySync(name).orphaned(ctx) {
		labels = append(labels, e.Label)
	}

	return labels
}

// storedInventorySync loads what the named NodeConfig has applied to the host, for use when its
// document is not available. The result treats all of that as no longer declared.
func (a *Applier) storedInventorySync(name string) *inventorySync {
	return a.inventorySync(name, &Config{Metadata: Metadata{Name: name}}, v1alpha1.NodeConfigSpec{})
}

// RemoveInventory deletes the stored list of what the named NodeConfig has applied to the host. If
// pruning had to leave some things on the host, it cuts the list down to those instead, so that
// they can still be reported.
func (a *Applier) RemoveInventory(ctx context.Context, name string) error {
	list, err := a.inventoryOf(name)
	if list == nil {
		return err
	}

	defer a.deciders.drop()

	kept := slices.DeleteFunc(list.Entries, func(e inventory.Entry) bool { return e.Kept == "" })
	if len(kept) == 0 {
		return a.inventory().Remove(ctx, FileName(name))
	}

	return a.inventory().Save(ctx, FileName(name), &inventory.List{Name: name, Entries: kept})
}

// Units returns the units that a run of a rendered NodeConfig may restart or reload.
func (a *Applier) Units(c *Config) restart.Units {
	spec, _ := c.Unpack() // a run reports the error
	return a.inventorySync(c.Name, c, spec).withPruned(spec)
}

// RequiredUnits returns the units that must still be active after the run, if they were active before it. These are the
// units in the spec, except for units that the run prunes.
func (a *Applier) RequiredUnits(c *Config) restart.Units {
	spec, _ := c.Unpack() // a run reports the error
	pruned := a.inventorySync(c.Name, c, spec).toPrune()

	isPruned := func(unit string) bool {
		claim := handler.Claim{Kind: handler.KindUnit, Name: systemd.FullName(unit)}
		return slices.ContainsFunc(pruned, func(e inventory.Entry) bool { return e.Claim == claim })
	}

	return restart.Units{
		Restart: slices.DeleteFunc(slices.Clone(spec.Services), isPruned),
		Reload:  slices.DeleteFunc(slices.Clone(spec.Reload), isPruned),
	}
}
