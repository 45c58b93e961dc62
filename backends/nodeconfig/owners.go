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
	// unseen names the NodeConfigs that only the inventory has. They may have changed, or no longer exist.
	unseen []string
	lists  []*inventory.List
}

// owners adds the NodeConfigs that were applied separately to a copy of h.Claims.
func (h *Host) owners() (owners, error) {
	all := owners{Registry: h.Claims.Clone()}

	stored, err := h.inventory().Lists()
	if err != nil {
		return all, fmt.Errorf("read the inventory: %w", err)
	}

	all.lists = stored

	for _, list := range stored {
		isDeleted := !h.cli && list.Owner.Source == h.Source
		declares := slices.ContainsFunc(list.Entries, func(e inventory.Entry) bool { return !e.Left })

		if declares && !isDeleted && !all.Has(list.Name) {
			all.Set(list.Name, claimantOf(list))
			all.unseen = append(all.unseen, list.Name)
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

// A decider decides whether what a NodeConfig gives up is restored, or passes to someone who still declares it.
type decider struct {
	ledger *ledger
	// owners lacks the claims that the NodeConfig gives up.
	owners owners
}

func (l *ledger) decider() (decider, error) {
	all, err := l.host.owners()

	all.Set(l.config.Name, claimantOf(l.next(false)))
	all.unseen = slices.DeleteFunc(all.unseen, func(name string) bool { return name == l.config.Name })

	if l.host.cli {
		all.Complete(l.host.env.ReadErr, l.host.env.Now())
	}

	return decider{ledger: l, owners: all}, err
}

// An heir is a NodeConfig that declares what another gives up. The zero value is nobody.
type heir struct {
	name string
	// id is its ID for the object, if that differs.
	id     string
	unseen bool // see owners
}

func (h heir) sharesHistory() bool { return h.name != "" && h.id == "" }

func (d decider) heirOf(e inventory.Entry) (found heir) {
	found.name, found.id = d.owners.Runner(e.Traits...)

	if found.name == "" {
		found.name = d.ledger.listedIn(d.owners.lists, e.ID)
	}
	if found.name == "" {
		found.name = d.owners.Holder(e.Claim)
	}

	found.unseen = slices.Contains(d.owners.unseen, found.name)

	return found
}

func (l *ledger) heirOf(e inventory.Entry) (heir, error) {
	d, err := l.decider()
	if err != nil {
		return heir{}, err
	}

	return d.heirOf(e), nil
}

// A decision is what becomes of an entry.
type decision struct {
	entry inventory.Entry
	heir  heir
	// restoration is nil if the heir has the same object, and with that its history.
	restoration *inventory.Restoration
}

func (d decision) acts() bool { return d.restoration != nil && d.restoration.Acts() }

// kept returns what has to be reported until someone acknowledges it.
func (d decision) kept() []string {
	switch {
	case d.restoration != nil && len(d.restoration.Kept) > 0:
		return d.restoration.Kept
	case d.heir.unseen && !d.acts():
		return []string{fmt.Sprintf("%s: NodeConfig %s declares it; if that no longer exists, run keel node prune %[2]s",
			d.entry.Label, d.heir.name)}
	default:
		return nil
	}
}

func (d decider) decide(ctx context.Context, e inventory.Entry) (result decision, err error) {
	result.entry = e

	result.heir = d.heirOf(e)
	if result.heir.sharesHistory() {
		return result, nil
	}

	o, err := d.ledger.open(e)
	if err == nil && result.heir.name == "" && o.Changed() {
		result.heir, err = d.heirOfPart(ctx, e, o)
	}

	switch {
	case err != nil:
		return result, err
	case result.heir.name != "":
		result.restoration = d.leave(e, o, result.heir)
	case !o.Changed() && (e.Absent || e.IsScript()):
		result.restoration = o.LeaveTo(e.Label, "") // there is nothing to keep
	default:
		result.restoration, err = o.Prepare(ctx, e.Label, func(files []string) ([]string, error) {
			return d.unclaimedOrOwn(e, files)
		})
	}

	return result, err
}

// leave passes an object on. What a command has derived from files that are pruned must still go.
func (d decider) leave(e inventory.Entry, o *inventory.Object, to heir) *inventory.Restoration {
	restoration := o.LeaveTo(e.Label, to.id)

	hasLostInput := slices.ContainsFunc(d.ledger.list.Entries, func(other inventory.Entry) bool {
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

// heirOfPart finds a declared part of the same file that says the same in other words. One that Keel has
// changed already is no heir: each of the two has its own edit.
func (d decider) heirOfPart(ctx context.Context, e inventory.Entry, o *inventory.Object) (heir, error) {
	spec, err := d.ledger.spec(e)

	editor, ok := spec.Handler.(handler.LineEditor)
	if !ok || !e.Claim.IsPart() {
		return heir{}, err
	}

	request := d.ledger.host.Handlers.Request(spec)

	for _, part := range d.owners.Parts(e.Claim.In) {
		overlaps, err := editor.Overlaps(request, e.Claim, part.Claim, o.EditedLines())
		if err != nil {
			return heir{}, err
		}

		id := inventory.IDOf(part.Claim)
		if !overlaps || d.hasDrift(ctx, id) {
			continue
		}

		successor, err := d.ledger.store.Object(id, spec.Handler, request)
		if err != nil {
			return heir{}, err
		}
		if !successor.Changed() {
			return heir{name: part.Holder, id: id}, nil
		}
	}

	return heir{}, nil
}

// hasDrift reports whether the NodeConfig itself declares an object, and has yet to change it. Its predecessor
// may be in the way.
func (d decider) hasDrift(ctx context.Context, id string) bool {
	i := slices.IndexFunc(d.ledger.declared(), func(o object) bool { return o.ID == id })
	if i < 0 {
		return false
	}

	o := d.ledger.declared()[i]
	spec := handler.Spec{ID: d.ledger.config.Name, Handler: o.handler, Params: o.described.Params}
	res := drift.Check(ctx, d.ledger.host.Handlers.Target(spec))

	return res.Err != nil || !res.Before.InSync()
}
