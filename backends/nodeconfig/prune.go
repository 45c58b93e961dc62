package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
)

// prunes reports whether Keel should revert e, something that the NodeConfig applied earlier but no
// longer declares. That requires spec.prune, and does not apply to a resource that is only skipped
// because its "when" condition is false.
func (s *inventorySync) prunes(e inventory.Entry) bool {
	// A condition that asks about the host may be false only because the resource was applied.
	// Pruning would make it true again, and the runs would alternate between applying and pruning.
	mayDeclare := func(r v1alpha1.Resource) bool { return s.mayDeclare(r, e) }
	isOpen := e.Kept == "" || e.Pruned

	return s.prune && isOpen && !slices.ContainsFunc(s.skipped, mayDeclare)
}

// mayDeclare reports whether the file, package or other object of e may have come from r, a
// resource whose "when" condition is now false. The answer is a guess, because r's templates are
// not rendered, and a default name such as file[2] changes when a resource moves.
func (s *inventorySync) mayDeclare(r v1alpha1.Resource, e inventory.Entry) bool {
	if !hasDefaultName(r.Name, r.Type) && baseName(r.Name) == baseName(e.Resource) {
		return true
	}

	h, err := s.applier.env.Handlers.Lookup(r.Type)
	if err != nil || r.Type != e.Handler {
		return false
	}

	_, partial := claims.Of(h, handler.Describe(h, r.Params))
	hasVersions := e.IsScript() || e.IsArchive()

	isUnknown := partial || (hasVersions && hasTemplates(r.Params))
	if isUnknown {
		return hasDefaultName(e.Resource, e.Handler)
	}

	return slices.ContainsFunc(s.objects(r), func(o object) bool {
		return o.is(e) || slices.ContainsFunc(o.Traits, func(trait string) bool { return slices.Contains(e.Traits, trait) })
	})
}

// toPrune returns the entries that are no longer declared and are to be pruned.
func (s *inventorySync) toPrune() []inventory.Entry {
	return slices.DeleteFunc(s.left(), func(e inventory.Entry) bool { return !s.prunes(e) })
}

// prunesEarly reports whether a line, key or other part of a file is still to be pruned, and may be in the way of a
// declared resource. Such a part is pruned before the resource is applied; see mustPrecede.
func (s *inventorySync) prunesEarly() bool {
	isEarly := func(e inventory.Entry) bool { return e.PruneEarly && e.Claim.IsPart() && !e.Pruned }
	return slices.ContainsFunc(s.toPrune(), isEarly)
}

// withPruned returns the units of a spec, together with the units of the entries that are to be pruned.
func (s *inventorySync) withPruned(spec v1alpha1.NodeConfigSpec) restart.Units {
	units := restart.Units{Restart: spec.Services, Reload: spec.Reload}
	isReloaded := func(unit string) bool { return slices.Contains(spec.Reload, unit) }

	for _, e := range s.toPrune() {
		// If the spec now reloads a unit, the user no longer wants the restart that an earlier version listed.
		e.Units.Restart = slices.DeleteFunc(slices.Clone(e.Units.Restart), isReloaded)
		units = units.With(e.Units)
	}

	return units
}

// A pruner plans and performs the pruning of the objects that a NodeConfig no longer declares.
type pruner struct {
	inv *inventorySync
	// triggers is used to run the resources that watch a pruned resource.
	triggers triggers
}

// mustPrecede reports whether e, which the NodeConfig no longer declares, must be removed before
// the named resource is applied. That is so if e may be in the way, like an old line in the same
// file. It is also so if the resource is a command that runs when e changes, and would otherwise
// run twice.
func (p pruner) mustPrecede(resource string, e inventory.Entry) bool {
	return slices.ContainsFunc(p.inv.declared(), func(o object) bool {
		isAlike := o.Claim.In == e.Claim.In && (e.Claim.IsPart() || o.Claim.Kind == e.Claim.Kind)
		// In a file that grants access, the new key must be added before the old key is removed.
		needsPlace := e.PruneEarly && isAlike && !accounts.IsAccessFile(e.Claim.In)

		return o.Resource == resource && (needsPlace || slices.Contains(o.Watches, baseName(e.Resource)))
	})
}

// groups returns what must be pruned, in order, with one group for each step. Files come first,
// then things with their own undo code, such as scripts, and last packages and accounts. An undo
// script thus sees the restored files, and still has the packages and users that it needs. Within
// each class, what was declared last is pruned first.
func (p pruner) groups(ctx context.Context) (groups [][]inventory.Entry) {
	stays := func(e inventory.Entry) bool { return e.Pruned || !p.inv.prunes(e) }

	entries := slices.DeleteFunc(p.inv.orphaned(ctx), stays)
	slices.Reverse(entries)
	slices.SortStableFunc(entries, func(a, b inventory.Entry) int { return cmp.Compare(p.rank(a), p.rank(b)) })

	for i, e := range entries {
		if i > 0 && p.belongTogether(entries[i-1], e) {
			groups[len(groups)-1] = append(groups[len(groups)-1], e)
		} else {
			groups = append(groups, []inventory.Entry{e})
		}
	}

	return groups
}

func (p pruner) rank(e inventory.Entry) int {
	h, _ := p.inv.applier.env.Handlers.Lookup(e.Handler)
	_, undoes := h.(handler.Undoer)

	switch {
	case undoes:
		return 1
	case inventory.StandsAlone(h, e):
		return 2
	default:
		return 0
	}
}

// belongTogether reports whether a handler restores two objects in one step, as with the keys of one file or with
// packages.
func (p pruner) belongTogether(a, b inventory.Entry) bool {
	h, _ := p.inv.applier.env.Handlers.Lookup(a.Handler)

	return handler.HasStates(h) && a.PruneTogether && b.PruneTogether && a.Handler == b.Handler && slices.Equal(a.Files, b.Files)
}

// plan returns the step that prunes a group of entries. Pass true for followsPruning if another group is pruned before
// this one.
func (p pruner) plan(ctx context.Context, group []inventory.Entry, followsPruning bool) (drift.Step, error) {
	h, _ := p.inv.applier.env.Handlers.Lookup(group[0].Handler)

	// For a Superseder, the step is deferred, because another NodeConfig of the pass may be about to write the file
	// that takes over the setting.
	_, mayBeSuperseded := h.(handler.Superseder)

	var labels []string
	var writes []drift.Path

	for _, e := range group {
		labels = append(labels, e.Label)
		writes = append(writes, drift.Path{OrphanedField, e.Label})
	}

	effects := make([]drift.Effect, len(labels))
	for i, label := range labels {
		effects[i].Subject = label
	}

	redacted := func(err error) error {
		if !group[0].Sensitive {
			return err
		}

		return redactor{values: p.inv.config.Hidden}.err(err)
	}

	// Most errors of the preview do not fail the plan, because an earlier step may remove their cause. Do checks again.
	decisions, preview, previewErr := p.preview(ctx, group)
	if errors.As(previewErr, new(*LossError)) {
		return drift.Step{}, previewErr
	}

	// A deferred step is always followed by a restart, which is needless if the objects only pass to another NodeConfig.
	isDeferred := mayBeSuperseded && (previewErr != nil || len(acting(decisions)) > 0)

	return drift.Step{
		Text:         "prune " + handler.Listed(labels),
		Title:        titleOf(decisions, followsPruning),
		Detail:       strings.Join(preview.Actions, ", "),
		Texts:        preview.Texts,
		Effects:      func(context.Context) []drift.Effect { return slices.Concat(effects, preview.Effects) },
		Writes:       writes,
		OwnErrors:    true,
		Deferred:     isDeferred,
		Irreversible: inventory.Irreversible(h, group[0], acting(decisions)),
		DryRun: func(ctx context.Context) error {
			p.noteKept(decisions)

			if previewErr != nil || len(acting(decisions)) == 0 {
				return redacted(previewErr)
			}

			return redacted(p.try(ctx, group[0], preview.Effects))
		},
		Do: func(ctx context.Context) (bool, error) {
			if isDeferred { // a deferred step runs after the lock has been released
				p.inv.applier.deciders.drop()
			}

			if previewErr != nil {
				if _, _, err := p.preview(ctx, group); err != nil {
					return false, redacted(err)
				}
			}

			changed, err := p.pruneGroup(ctx, group)

			return changed, redacted(err)
		},
	}, nil
}

// titleOf returns the text to show for a pruning step that leaves something on the host, such as
// "stop managing user ops". It returns "" if the step leaves nothing. followsPruning says that
// another pruning step runs first, which may free an account that is in use now.
func titleOf(decisions []decision, followsPruning bool) string {
	var pruned, kept []string

	for _, d := range decisions {
		switch {
		case d.acts() && !d.restoration.Stays():
			pruned = append(pruned, d.entry.Label)
		case d.acts() && followsPruning && mayBeInUse(d.entry):
			return "prune " + d.entry.Label + ", unless it is still in use"
		default:
			kept = append(kept, d.entry.Label)
		}
	}

	switch {
	case kept == nil:
		return ""
	case pruned == nil:
		return "stop managing " + handler.Listed(kept)
	default:
		return "prune " + handler.Listed(pruned)
	}
}

// mayBeInUse reports whether an entry is a user or a group. Pruning keeps those as long as they own files or have
// members.
func mayBeInUse(e inventory.Entry) bool {
	return !e.Absent && (e.Claim.Kind == tools.User || e.Claim.Kind == tools.Group)
}

// try simulates the pruning of an entry in a dry run, and otherwise does nothing. It runs the entry's validate
// commands, and records the predicted effects so that later steps can take them into account.
func (p pruner) try(ctx context.Context, e inventory.Entry, effects []drift.Effect) error {
	a := p.inv.applier

	spec, err := p.inv.spec(e)
	if err != nil || !a.env.ReadOnly {
		return err
	}

	step := forecast.Step{Handler: spec.Handler, Call: a.Handlers.WithUndo(nil).Call(ctx, spec)}
	for _, effect := range effects {
		if err := a.forecast.Validate(ctx, step, effect); err != nil {
			return err
		}
	}

	object := handler.Object{ID: e.Claim, Absent: e.Absent}
	if e.IsScript() {
		object.Script = &handler.Script{}
	}

	a.forecast.AddPruning(object, e.Files, effects)

	return nil
}

// A LossError reports that pruning was refused because it would destroy data, such as a user's password. The object may
// still be wanted: it may have moved to a NodeConfig that was not passed to this command.
type LossError struct {
	Label    string
	Loss     string   // see handler.Preview
	NotGiven []string // the NodeConfigs of the host whose documents were not given
}

func (e *LossError) Error() string {
	return fmt.Sprintf("if %s is pruned, %s, but it may only have moved to a NodeConfig that was not given (%s): "+
		"apply that NodeConfig first, apply all of them together, "+
		"or pass --allow-loss", e.Label, e.Loss, handler.Listed(e.NotGiven))
}

// preview returns what pruning the objects in group would change on the host, without changing it.
// It returns a *LossError if that would destroy data that another NodeConfig may still need, and
// the user has not agreed.
func (p pruner) preview(ctx context.Context, group []inventory.Entry) ([]decision, inventory.Preview, error) {
	inv := p.inv

	decisions, notGiven, err := p.decide(ctx, group)
	if err != nil || len(acting(decisions)) == 0 {
		return decisions, inventory.Preview{}, err
	}

	preview, err := inventory.PreviewOf(ctx, acting(decisions))

	// An agent has all documents, so no object can have moved unseen. With keel node prune, the user has explicitly
	// asked for the pruning.
	isRequested := inv.config.Deleted && inv.config.folder == ""

	hasConsent := !inv.applier.cli || isRequested || settings(inv.applier.env).AllowLoss
	if preview.Loss != "" && len(notGiven) > 0 && !hasConsent {
		err = &LossError{Label: group[0].Label, Loss: preview.Loss, NotGiven: notGiven}
	}

	return decisions, preview, err
}

// decide returns whether pruning would revert, keep or hand over each object in group. notGiven
// names the NodeConfigs that were applied to the host earlier, but whose documents are not loaded
// now. decide fails if it cannot tell what all NodeConfigs manage.
func (p pruner) decide(ctx context.Context, group []inventory.Entry) (all []decision, notGiven []string, err error) {
	p.inv.applier.deciders.use(p.inv, func(d decider, unreadable error) {
		notGiven = d.owners.notGiven
		err = unreadable

		if err == nil {
			all, err = p.decideWith(ctx, d, group)
		}
	})

	return all, notGiven, err
}

func (p pruner) decideWith(ctx context.Context, d decider, group []inventory.Entry) (all []decision, _ error) {
	if _, err := d.owners.Unclaimed(nil); err != nil {
		return nil, err
	}

	for _, e := range group {
		one, err := d.decide(ctx, e)
		if err != nil {
			return nil, err
		}

		if one.acts() && p.configuresKeptPackage(ctx, d, e) {
			one.restoration.Decline("a package stays, and would run without this")
		}

		one.mayRedirectPaths = one.acts() && one.restoration.MayRedirectPaths(d.owners.IsVacant)
		all = append(all, one)
	}

	return all, nil
}

// configuresKeptPackage reports whether e may be the configuration file of a service whose package
// Keel cannot uninstall. Such a file must stay, or the service could run unprotected, for example
// without its password. It returns false for files that grant access to the host.
func (p pruner) configuresKeptPackage(ctx context.Context, d decider, e inventory.Entry) bool {
	if file := e.Claim.Location(); file == "" || len(e.Units.All()) == 0 || accounts.IsAccessFile(file) {
		return false
	}

	var packages []decision

	isEarlier := true
	followsPackage := false

	for _, other := range p.inv.toPrune() {
		isEarlier = isEarlier && other.ID != e.ID

		if other.Claim.Kind != handler.KindPackage || other.Absent || other.Pruned {
			continue
		}

		if one, err := d.decide(ctx, other); err == nil && one.acts() { // the package's own step reports an error
			packages = append(packages, one)
			followsPackage = followsPackage || isEarlier
		}
	}

	if !followsPackage {
		return false
	}

	_, err := inventory.PreviewOf(ctx, acting(packages))

	return err == nil && packages[0].restoration.Stays()
}

func acting(decisions []decision) (restorations []*inventory.Restoration) {
	for _, d := range decisions {
		if d.acts() {
			restorations = append(restorations, d.restoration)
		}
	}

	return restorations
}

func (p pruner) noteKept(decisions []decision) {
	for _, d := range decisions {
		for _, kept := range d.kept() {
			p.inv.note("keeping " + kept)
		}

		if d.successor.name != "" && d.kept() == nil && !d.acts() {
			p.inv.note(fmt.Sprintf("keeping %s: NodeConfig %s declares it", d.entry.Label, d.successor.name))
		}
	}
}

func (p pruner) pruneGroup(ctx context.Context, group []inventory.Entry) (changed bool, err error) {
	if err := p.inv.applier.Claims.Settled(p.inv.applier.env.Now()); err != nil {
		return false, err
	}

	decisions, _, err := p.decide(ctx, group)
	if err != nil {
		return false, err
	}

	if slices.ContainsFunc(decisions, func(d decision) bool { return d.mayRedirectPaths }) {
		defer p.inv.applier.deciders.drop()
	}

	restorations := acting(decisions)
	if len(restorations) > 0 {
		if err := p.restore(ctx, group, restorations); err != nil {
			return true, err
		}
	}

	p.noteKept(decisions)

	return slices.ContainsFunc(restorations, (*inventory.Restoration).HadEffect), p.record(ctx, decisions)
}

// record saves in the NodeConfig's inventory that the objects in decisions have been pruned, and
// then deletes their backups. If Keel crashes in between, the next successful run deletes the
// backups.
func (p pruner) record(ctx context.Context, decisions []decision) error {
	next := p.inv.next(false)

	for _, d := range decisions {
		e := next.Find(d.entry.ID)
		e.Pruned = true
		e.Restored = d.acts()
		e.Kept = redactor{values: p.inv.config.Hidden}.text(handler.Listed(d.kept()))
		e.Shared = d.successor.notGiven

		if d.successor.id == "" {
			continue
		}
		if err := d.restoration.CopyHistoryTo(ctx, d.successor.id); err != nil {
			return err
		}
	}

	if err := p.inv.save(ctx, next); err != nil {
		return err
	}

	for _, d := range decisions {
		if d.restoration == nil {
			continue
		}
		if err := d.restoration.Forget(ctx); err != nil {
			return err
		}
	}

	return nil
}

func (p pruner) restore(ctx context.Context, group []inventory.Entry, restorations []*inventory.Restoration) error {
	defer p.inv.applier.Handlers.ForgetQueries()

	spec, err := p.inv.spec(group[0])
	if err != nil {
		return err
	}

	call := p.inv.applier.Handlers.Call(ctx, spec)

	if inventory.Irreversible(spec.Handler, group[0], restorations) {
		record := host.UndoRecord{Irreversible: "pruning " + group[0].Label}
		if err := call.Record(ctx, host.Change{UndoRecord: record}); err != nil {
			return err
		}
	}

	if err := p.triggers.fire(ctx, group[0].Resource); err != nil {
		return err
	}

	return inventory.Restore(ctx, call, restorations)
}
