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
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
)

// prunes reports whether an entry that is left is to be pruned. A when that asks about the host may be
// false because of the resource itself, and the two would alternate.
func (s *inventorySync) prunes(e inventory.Entry) bool {
	mayDeclare := func(r v1alpha1.Resource) bool { return s.mayDeclare(r, e) }
	isOpen := e.Kept == "" || e.Pruned

	return s.prune && isOpen && !slices.ContainsFunc(s.skipped, mayDeclare)
}

// mayDeclare reports whether a resource whose when is false could be that of an entry. Its templates are
// not rendered, and a default name is only a position.
func (s *inventorySync) mayDeclare(r v1alpha1.Resource, e inventory.Entry) bool {
	if !hasDefaultName(r.Name, r.Type) && baseName(r.Name) == baseName(e.Resource) {
		return true
	}

	h, err := s.host.env.Handlers.Lookup(r.Type)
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

// withPruned returns the units and the files of a spec, together with those of what it prunes.
func (s *inventorySync) withPruned(units restart.Units, files []string) (_ restart.Units, _ []string, prunes bool) {
	if s == nil {
		return units, files, false
	}

	for _, e := range s.left() {
		if !s.prunes(e) {
			continue
		}

		prunes = true
		files = slices.Concat(files, e.Files)
		units = units.With(e.Units)
	}

	return units, files, prunes
}

// prunesEarly reports whether a part of a file may be pruned before the declared resources. See mustPrecede.
func (s *inventorySync) prunesEarly() bool {
	isEarly := func(e inventory.Entry) bool { return e.PruneEarly && e.Claim.IsPart() && !e.Pruned && s.prunes(e) }
	return s != nil && slices.ContainsFunc(s.left(), isEarly)
}

// stoppedUnits returns the units that were declared active, and that pruning may therefore stop.
func (s *inventorySync) stoppedUnits() (units []string) {
	if s == nil {
		return nil
	}

	for _, e := range s.left() {
		if e.Claim.Kind == handler.KindUnit && e.PruneEarly && s.prunes(e) {
			units = append(units, e.Claim.Name)
		}
	}

	return units
}

// A pruner is a target that also reports or prunes the orphaned objects of its NodeConfig.
type pruner struct {
	drift.Planner
	inv *inventorySync
	// resources are told about pruned ones that they watch.
	resources *sequence
}

// pruning returns the target with a pruner around it, unless s is nil.
func (s *inventorySync) pruning(target drift.Planner, resources *sequence) drift.Planner {
	if s == nil {
		return target
	}

	return pruner{target, s, resources}
}

func (p pruner) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, p.Planner) }

func (p pruner) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = p.Planner.Observe(ctx)
	if err != nil {
		return nil, nil, err
	}

	if err := p.inv.unreadable(); err != nil {
		field := drift.Field{Path: drift.Path{OrphanedField}, Value: drift.Skip{Reason: err.Error()}}
		if p.inv.prune {
			return nil, nil, err
		}

		return append(declared, field), observed, nil
	}

	seen := map[string]bool{}

	// Of two entries with one label, one that has yet to be pruned counts.
	entries := p.inv.orphaned(ctx)
	slices.SortStableFunc(entries, func(a, b inventory.Entry) int { return cmp.Compare(a.Kept, b.Kept) })

	for _, e := range entries {
		path := drift.Path{OrphanedField, e.Label}

		switch {
		case seen[e.Label]:
		case e.Kept != "":
			declared = append(declared, keptField(p.inv.config.Name, e))
		case p.inv.prunes(e):
			declared = append(declared, drift.Field{Path: path})
			observed = append(observed, drift.Field{Path: path, Value: "no longer declared"})
		case p.inv.prune:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: "orphaned, because when is false"}})
		default:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: orphanedHint}})
		}

		seen[e.Label] = true
	}

	return declared, observed, nil
}

const orphanedHint = "orphaned; set prune: true to prune it"

// Plan prunes after the declared resources have succeeded, except for what mustPrecede one of them.
func (p pruner) Plan(ctx context.Context, r drift.Report) (steps []drift.Step, err error) {
	own := slices.DeleteFunc(slices.Clone(r), func(f drift.Finding) bool { return f.Path[0] == OrphanedField })

	groups := p.groups(ctx)
	if len(groups) == 0 {
		return p.Planner.Plan(ctx, own)
	}

	if !own.InSync() {
		steps, err = p.Planner.Plan(ctx, own)
	}

	for i, group := range groups {
		at := slices.IndexFunc(steps, func(s drift.Step) bool { return p.mustPrecede(s, group[0]) })
		if at < 0 {
			at = len(steps)
		}

		step, stepErr := p.step(ctx, group, i > 0)
		if stepErr != nil {
			return nil, stepErr
		}

		// Another NodeConfig of this pass may be about to write the file that supersedes it.
		h, _ := p.inv.host.env.Handlers.Lookup(group[0].Handler)
		_, mayMove := h.(handler.Superseder)
		step.Deferred = mayMove && at == len(steps)

		steps = slices.Insert(steps, at, step)
	}

	// In one field, a failure skips all that follows.
	for i := range steps {
		steps[i].Field = "resources"
	}

	return steps, err
}

// mustPrecede reports whether an entry has to be pruned before a step: one that may need its place, or runs a
// command that watches it, and would otherwise run twice.
func (p pruner) mustPrecede(s drift.Step, e inventory.Entry) bool {
	if s.Recheck || len(s.Writes) == 0 || s.Writes[0][0] == OrphanedField {
		return false
	}

	return slices.ContainsFunc(p.inv.declared(), func(o object) bool {
		isApplied := o.Resource == "" || o.Resource == s.Writes[0][0] // the short form has no name
		isAlike := o.Claim.In == e.Claim.In && (e.Claim.IsPart() || o.Claim.Kind == e.Claim.Kind)
		needsPlace := e.PruneEarly && isAlike && !accounts.IsAccessFile(e.Claim.In) // the new key comes first

		return isApplied && (needsPlace || slices.Contains(o.Watches, baseName(e.Resource)))
	})
}

// groups returns the entries to prune by their resource, in the reverse order of their declaration.
// An Undoer follows the files that it reads, and precedes the packages and users that it needs.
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
	h, _ := p.inv.host.env.Handlers.Lookup(e.Handler)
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

// belongTogether reports whether a handler restores two objects in one step, as it does keys and packages.
func (p pruner) belongTogether(a, b inventory.Entry) bool {
	h, _ := p.inv.host.env.Handlers.Lookup(a.Handler)

	return handler.HasStates(h) && a.PruneTogether && b.PruneTogether && a.Handler == b.Handler && slices.Equal(a.Files, b.Files)
}

func (p pruner) step(ctx context.Context, group []inventory.Entry, followsPruning bool) (drift.Step, error) {
	h, _ := p.inv.host.env.Handlers.Lookup(group[0].Handler)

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

	// An earlier step may remove the cause of an error, so Do decides again.
	decisions, preview, previewErr := p.preview(ctx, group)
	if errors.As(previewErr, new(*LossError)) {
		return drift.Step{}, previewErr
	}

	return drift.Step{
		Text:         "prune " + handler.Listed(labels),
		Title:        titleOf(decisions, followsPruning),
		Detail:       strings.Join(preview.Actions, ", "),
		Texts:        preview.Texts,
		Effects:      func(context.Context) []drift.Effect { return slices.Concat(effects, preview.Effects) },
		Writes:       writes,
		OwnErrors:    true,
		Irreversible: inventory.Irreversible(h, group[0]),
		DryRun: func(ctx context.Context) error {
			p.noteKept(decisions)

			if previewErr != nil || len(acting(decisions)) == 0 {
				return redacted(previewErr)
			}

			return redacted(p.try(ctx, group[0], preview.Effects))
		},
		Do: func(ctx context.Context) (bool, error) {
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

// titleOf returns the title of a step that keeps some of its objects, and otherwise "". The decisions are made
// before any step, so earlier pruning may yet free an account.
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

// mayBeInUse reports whether an entry is an account, which stays as long as it has files or members.
func mayBeInUse(e inventory.Entry) bool {
	return !e.Absent && (e.Claim.Kind == tools.User || e.Claim.Kind == tools.Group)
}

// try runs the validate commands of an entry for a dry run, and adds its effects to the forecast.
func (p pruner) try(ctx context.Context, e inventory.Entry, effects []drift.Effect) error {
	h := p.inv.host

	spec, err := p.inv.spec(e)
	if err != nil || !h.env.ReadOnly {
		return err
	}

	for _, effect := range effects {
		if err := h.forecast.Validate(ctx, h.forecastStep(ctx, spec, nil), effect); err != nil {
			return err
		}
	}

	object := handler.Object{ID: e.Claim, Absent: e.Absent}
	if e.IsScript() {
		object.Script = &handler.Script{}
	}

	h.forecast.AddPruning(object, e.Files, effects)

	return nil
}

// A LossError reports that pruning was refused because it would destroy data, such as a user's password, although the
// object may only have moved to a NodeConfig that was not given.
type LossError struct {
	Label    string
	Loss     string   // see handler.Preview
	NotGiven []string // the NodeConfigs of the host whose documents were not given
}

func (e *LossError) Error() string {
	return fmt.Sprintf("if %s is pruned, %s, and it may have moved to a NodeConfig that was not given (%s): "+
		"apply that one first, or all together, or pass --allow-loss", e.Label, e.Loss, handler.Listed(e.NotGiven))
}

// preview returns what pruneGroup would do now.
func (p pruner) preview(ctx context.Context, group []inventory.Entry) ([]decision, inventory.Preview, error) {
	l := p.inv

	decisions, notGiven, err := p.decide(ctx, group)
	if err != nil || len(acting(decisions)) == 0 {
		return decisions, inventory.Preview{}, err
	}

	preview, err := inventory.PreviewOf(ctx, acting(decisions))

	// An agent has all documents, and keel node prune is an order.
	hasConsent := !l.host.cli || l.config.Deleted || settings(l.host.env).AllowLoss
	if preview.Loss != "" && len(notGiven) > 0 && !hasConsent {
		err = &LossError{Label: group[0].Label, Loss: preview.Loss, NotGiven: notGiven}
	}

	return decisions, preview, err
}

// decide returns what becomes of the entries, and owners.notGiven. It fails unless all claims are known.
func (p pruner) decide(ctx context.Context, group []inventory.Entry) (all []decision, notGiven []string, err error) {
	d, err := p.inv.decider()
	if err != nil {
		return nil, nil, err
	}
	if _, err := d.owners.Unclaimed(nil); err != nil {
		return nil, nil, err
	}

	for _, e := range group {
		one, err := d.decide(ctx, e)
		if err != nil {
			return nil, nil, err
		}

		all = append(all, one)
	}

	return all, d.owners.notGiven, nil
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
	if err := p.inv.host.Claims.Settled(p.inv.host.env.Now()); err != nil {
		return false, err
	}

	decisions, _, err := p.decide(ctx, group)
	if err != nil {
		return false, err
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

// record marks the entries as pruned, and forgets their histories. After a crash, the bookkeeper does the last.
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
	defer p.inv.host.Handlers.ForgetQueries()

	spec, err := p.inv.spec(group[0])
	if err != nil {
		return err
	}

	call := p.inv.host.Handlers.Call(ctx, spec)

	if inventory.Irreversible(spec.Handler, group[0]) {
		record := host.UndoRecord{Irreversible: "pruning " + group[0].Label}
		if err := call.Record(ctx, host.Change{UndoRecord: record}); err != nil {
			return err
		}
	}

	if err := p.resources.trigger(ctx, group[0].Resource); err != nil {
		return err
	}

	return inventory.Restore(ctx, call, restorations)
}
