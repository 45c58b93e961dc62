package nodeconfig

import (
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// owners says which NodeConfig declares which object on a host. It combines the claims of the given documents with the
// inventory lists of all other NodeConfigs. Both pruning and purging use it.
type owners struct {
	*claims.Snapshot
	// notGiven names the NodeConfigs that are known only from the inventory. They may have changed since their last
	// run, or may no longer exist.
	notGiven []string
	listed   listIndex
}

// owners returns which NodeConfig manages each file, package and so on. It covers the loaded
// NodeConfigs, and those that were applied to the host separately, as by an earlier keel apply.
func (a *Applier) owners() (owners, error) {
	all := owners{Snapshot: a.Claims.Snapshot(), listed: newListIndex(nil)}

	stored, err := a.inventory().Lists()
	if err != nil {
		return all, fmt.Errorf("read the inventory: %w", err)
	}

	all.listed = newListIndex(stored)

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

// claimantOf returns the files, packages and scripts that a NodeConfig managed in its last run,
// according to its stored inventory.
func claimantOf(list *inventory.List) *claims.Claimant {
	claimant := &claims.Claimant{Name: list.Name, Commands: map[string]string{}, Pins: map[handler.Claim]string{}}

	if list.Owner.Rollout != nil {
		claimant.HealthChecks = list.Owner.Rollout.HealthChecks
	}

	for _, e := range list.Entries {
		if e.Left {
			continue
		}

		if e.Pin != "" {
			claimant.Pins[e.Claim] = e.Pin
		}

		if e.Sensitive {
			claimant.Sensitive = true
			claimant.SensitiveUnits = append(claimant.SensitiveUnits, e.Units.All()...)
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

// A decider decides what happens to an object that a NodeConfig no longer declares: the object is either restored, or
// passed to a NodeConfig that still declares it.
type decider struct {
	inv *inventorySync
	// owners includes the NodeConfig itself, but only with the objects that it still declares.
	owners owners
}

// A successor is a NodeConfig that declares an object that another NodeConfig no longer declares. The zero value means
// that there is no successor.
type successor struct {
	name string
	// id is the successor's ID for the object. It is empty if both use the same ID, and so share the history.
	id       string
	notGiven bool // see owners
}

func (s successor) sharesHistory() bool { return s.name != "" && s.id == "" }

func (d decider) successorOf(e inventory.Entry) (found successor) {
	found.name, found.id = d.owners.Runner(e.Traits...)

	if found.name == "" {
		found.name = d.owners.listed.other(d.inv.config.Name, e.ID)
	}
	if found.name == "" {
		found.name = d.owners.Holder(e.Claim)
	}

	found.notGiven = slices.Contains(d.owners.notGiven, found.name)

	return found
}

// successors returns the successor of each entry, by its ID. After an error, it may have missed some.
func (s *inventorySync) successors(entries ...inventory.Entry) (found map[string]successor, err error) {
	found = map[string]successor{}

	s.applier.deciders.use(s, func(d decider, unreadable error) {
		err = unreadable

		for _, e := range entries {
			found[e.ID] = d.successorOf(e)
		}
	})

	return found, err
}

// A decision says what happens to one file, package or other object that a NodeConfig no longer
// declares: it is reverted, kept, or handed over to a NodeConfig that still declares it.
type decision struct {
	entry     inventory.Entry
	successor successor
	// restoration is nil if the successor declares the same object, and so already shares its history.
	restoration *inventory.Restoration
	// mayRedirectPaths is set if the deciderCache does not survive the restoration.
	mayRedirectPaths bool
}

func (d decision) acts() bool { return d.restoration != nil && d.restoration.Acts() }

// kept returns what pruning leaves on the host, with the reasons. Keel reports these until someone acknowledges them.
func (d decision) kept() []string {
	switch {
	case d.restoration != nil && len(d.restoration.Kept) > 0:
		return d.restoration.Kept
	case d.successor.notGiven && !d.acts():
		return []string{fmt.Sprintf("%s: NodeConfig %s declares it; if that NodeConfig no longer exists, "+
			"run keel node prune %[2]s",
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

	if err == nil && result.successor.name == "" && len(e.Credentials) > 0 {
		e.Credentials = d.undeclaredCredentials(e)
		result.restoration.Revoke(e)
	}

	return result, err
}

// undeclaredCredentials returns the credentials of e that no other resource declares, either as a line or by managing
// the whole file that lists them.
func (d decider) undeclaredCredentials(e inventory.Entry) []string {
	credentials := slices.Clone(e.Credentials)

	for _, file := range e.Files {
		if d.owners.Holder(handler.Shared(file)) != "" {
			return nil
		}

		for _, part := range d.owners.Parts(file) {
			if key, ok := accounts.ParseKey(part.Claim.Name); ok {
				credentials = slices.DeleteFunc(credentials, func(credential string) bool { return credential == key.String() })
			}
		}
	}

	return credentials
}

// leave returns the plan for an object that this NodeConfig has dropped, but that a NodeConfig (to)
// still declares. The plan hands the object over, and usually changes nothing on the host.
func (d decider) leave(e inventory.Entry, o *inventory.Object, to successor) *inventory.Restoration {
	// The exception is a command that watches a file, if pruning has restored that file. The
	// command's effect then still reflects the file's old content. If a NodeConfig declares the
	// same script, the script runs once more. Otherwise the effect is reported as kept.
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

	restoration.Kept = []string{e.Label + ": its undo script could break a command of NodeConfig " + to.name}

	return restoration
}

// unclaimedOrOwn returns those of the files that Keel may change in order to prune e. Normally
// these are the files that no NodeConfig manages. But if e is one line or key, its file may be
// changed even if NodeConfigs manage other parts of it.
func (d decider) unclaimedOrOwn(e inventory.Entry, files []string) ([]string, error) {
	free, err := d.owners.Unclaimed(files)
	if e.Claim.IsPart() && !e.IsArchive() && len(files) == 1 {
		return files, err
	}

	return free, err
}

// successorOfPart checks whether a line or key that a NodeConfig has dropped is still declared in
// another form, and so must not be pruned. It returns that other declaration, or the zero value. It
// ignores a declaration for which Keel has already made a separate edit.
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

// hasDrift reports whether this NodeConfig declares the object with the given inventory ID, and the
// host does not match it yet or cannot be checked.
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
