package nodeconfig

import (
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// owners says which NodeConfig declares what on a host. For those whose documents are not at hand, the
// inventory tells. Pruning and purging both ask here.
type owners struct {
	*claims.Registry
	// notGiven names the NodeConfigs that only the inventory has. They may have changed, or no longer exist.
	notGiven []string
	lists    []*inventory.List
}

// owners adds the NodeConfigs that were applied separately to a copy of a.Claims.
func (a *Applier) owners() (owners, error) {
	all := owners{Registry: a.Claims.Clone()}

	stored, err := a.inventory().Lists()
	if err != nil {
		return all, fmt.Errorf("read the inventory: %w", err)
	}

	all.lists = stored

	for _, list := range stored {
		isDeleted := !a.cli && list.Owner.Source == a.Source
		declares := slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return !e.Left })

		if declares && !isDeleted && !all.Has(list.Name) {
			all.Set(list.Name, claimantOf(list))
			all.notGiven = append(all.notGiven, list.Name)
		}
	}

	return all, nil
}

// claimantOf returns what a NodeConfig has claimed in its last run.
func claimantOf(list *inventory.List) *claims.Claimant {
	claimant := &claims.Claimant{Name: list.Name, Commands: map[string]string{}}

	for _, e := range list.Entries {
		if e.Left {
			continue
		}

		claimant.Claims = append(claimant.Claims, handler.Object{ID: e.Claim}.Claims()...)

		for _, file := range e.Files {
			claimant.Claims = append(claimant.Claims, handler.Shared(file))
		}

		for _, trait := range e.Traits {
			claimant.Commands[trait] = e.ID
		}
	}

	return claimant
}

// A decider decides whether what a NodeConfig no longer declares is restored, or passes to someone who still declares
// it.
type decider struct {
	inv *inventorySync
	// owners lacks the claims that the NodeConfig no longer declares.
	owners owners
}

func (s *inventorySync) decider() (decider, error) {
	all, err := s.applier.owners()

	all.Set(s.config.Name, claimantOf(s.next(false)))
	all.notGiven = slices.DeleteFunc(all.notGiven, func(name string) bool { return name == s.config.Name })

	if s.applier.cli {
		all.Complete(s.applier.env.ReadErr, s.applier.env.Now())
	}

	return decider{inv: s, owners: all}, err
}

// A successor is a NodeConfig that declares what another no longer does. The zero value is nobody.
type successor struct {
	name string
	// id is its ID for the object, if that differs.
	id       string
	notGiven bool // see owners
}

func (s successor) sharesHistory() bool { return s.name != "" && s.id == "" }

func (d decider) successorOf(e inventory.Entry) (found successor) {
	found.name, found.id = d.owners.Runner(e.Traits...)

	if found.name == "" {
		found.name = d.inv.listedIn(d.owners.lists, e.ID)
	}
	if found.name == "" {
		found.name = d.owners.Holder(e.Claim)
	}

	found.notGiven = slices.Contains(d.owners.notGiven, found.name)

	return found
}

func (s *inventorySync) successorOf(e inventory.Entry) (successor, error) {
	d, err := s.decider()
	if err != nil {
		return successor{}, err
	}

	return d.successorOf(e), nil
}

// A decision is what becomes of an entry.
type decision struct {
	entry     inventory.Entry
	successor successor
	// restoration is nil if the successor has the same object, and with that its history.
	restoration *inventory.Restoration
}

func (d decision) acts() bool { return d.restoration != nil && d.restoration.Acts() }

// kept returns what has to be reported until someone acknowledges it.
func (d decision) kept() []string {
	switch {
	case d.restoration != nil && len(d.restoration.Kept) > 0:
		return d.restoration.Kept
	case d.successor.notGiven && !d.acts():
		return []string{fmt.Sprintf("%s: NodeConfig %s declares it; if that no longer exists, run keel node prune %[2]s",
			d.entry.Label, d.successor.name)}
	default:
		return nil
	}
}

func (d decider) decide(ctx context.Context, e inventory.Entry) (result decision, err error) {
	result.entry = e

	result.successor = d.successorOf(e)
	if result.successor.sharesHistory() {
		return result, nil
	}

	o, err := d.inv.open(e)
	if err == nil && result.successor.name == "" && o.Changed() {
		result.successor, err = d.successorOfPart(ctx, e, o)
	}

	switch {
	case err != nil:
		return result, err
	case result.successor.name != "":
		result.restoration = d.leave(e, o, result.successor)
	default:
		result.restoration, err = o.Prepare(ctx, e.Label, func(files []string) ([]string, error) {
			return d.unclaimedOrOwn(e, files)
		})
	}

	return result, err
}

// leave passes an object on. What a command has derived from files that are pruned must still go.
func (d decider) leave(e inventory.Entry, o *inventory.Object, to successor) *inventory.Restoration {
	restoration := o.LeaveTo(e.Label, to.id)

	hasLostInput := slices.ContainsFunc(d.inv.list.Entries, func(other inventory.Entry) bool {
		return other.Restored && slices.Contains(e.Watches, baseName(other.Resource))
	})
	if !hasLostInput || !o.Changed() || !e.IsScript() {
		return restoration
	}

	if runsSameText, _ := d.owners.Runner(e.Traits[0]); runsSameText != "" {
		return o.Repeat(e.Label, to.id)
	}

	restoration.Kept = []string{e.Label + ": its undo could break a command of NodeConfig " + to.name}

	return restoration
}

// unclaimedOrOwn returns the files that nobody claims. Others may share the file of which e is a part.
func (d decider) unclaimedOrOwn(e inventory.Entry, files []string) ([]string, error) {
	free, err := d.owners.Unclaimed(files)
	if e.Claim.IsPart() && !e.IsArchive() && len(files) == 1 {
		return files, err
	}

	return free, err
}

// successorOfPart finds a declared part of the same file that says the same in other words. One that Keel has
// changed already is no successor: each of the two has its own edit.
func (d decider) successorOfPart(ctx context.Context, e inventory.Entry, o *inventory.Object) (successor, error) {
	spec, err := d.inv.spec(e)

	editor, ok := spec.Handler.(handler.Editor)
	if !ok || !e.Claim.IsPart() {
		return successor{}, err
	}

	request := d.inv.applier.Handlers.Request(spec)

	for _, part := range d.owners.Parts(e.Claim.In) {
		overlaps, err := editor.Overlaps(request, e.Claim, part.Claim, o.EditedLines())
		if err != nil {
			return successor{}, err
		}

		id := inventory.IDOf(part.Claim)
		if !overlaps || d.hasDrift(ctx, id) {
			continue
		}

		candidate, err := d.inv.store.Object(id, spec.Handler, request)
		if err != nil {
			return successor{}, err
		}
		if !candidate.Changed() {
			return successor{name: part.Holder, id: id}, nil
		}
	}

	return successor{}, nil
}

// hasDrift reports whether the NodeConfig itself declares an object, and has yet to change it. Its predecessor
// may be in the way.
func (d decider) hasDrift(ctx context.Context, id string) bool {
	i := slices.IndexFunc(d.inv.declared(), func(o object) bool { return o.ID == id })
	if i < 0 {
		return false
	}

	o := d.inv.declared()[i]
	spec := handler.Spec{ID: d.inv.config.Name, Handler: o.handler, Params: o.described.Params}
	res := drift.Check(ctx, d.inv.applier.Handlers.Target(spec))

	return res.Err != nil || !res.Before.InSync()
}
