package nodeconfig

import (
	"cmp"
	"context"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/restart"
)

// LeftBehindField is the parent of the fields for what a NodeConfig no longer declares. No resource can
// have this name.
const LeftBehindField = "leftBehind"

// LeftBehind returns what a report lists as left behind.
func LeftBehind(r drift.Report) (labels []string) {
	for _, f := range r {
		if len(f.Path) == 2 && f.Path[0] == LeftBehindField {
			labels = append(labels, f.Path[1])
		}
	}

	return labels
}

// leftBehind returns the entries that are no longer declared, and still have to be reported or pruned.
func (l *ledger) leftBehind(ctx context.Context) []inventory.Entry {
	entries := slices.DeleteFunc(l.left(), func(e inventory.Entry) bool {
		return e.Pruned || (!l.prunes(e) && l.isGone(ctx, e))
	})

	// A command that follows other resources is worth mentioning only with them.
	leader := func(e inventory.Entry) bool { return !e.Follower }
	if !l.prune && !slices.ContainsFunc(entries, leader) {
		return nil
	}

	return entries
}

// prunes reports whether an entry that is left is to be pruned. A when that asks about the host may be
// false because of the resource itself, and the two would take turns.
func (l *ledger) prunes(e inventory.Entry) bool {
	return l.prune && !slices.ContainsFunc(l.skipped, func(r v1alpha1.Resource) bool { return l.mayDeclare(r, e) })
}

// mayDeclare reports whether a resource whose when is false could be that of an entry. Its templates are
// not rendered, and a default name is only a position.
func (l *ledger) mayDeclare(r v1alpha1.Resource, e inventory.Entry) bool {
	if !hasDefaultName(r.Name, r.Type) && baseName(r.Name) == baseName(e.Resource) {
		return true
	}

	h, err := l.host.env.Handlers.Lookup(r.Type)
	if err != nil || r.Type != e.Handler {
		return false
	}

	_, partial := claims.Of(h, r.Params)
	isUnknown := partial || (hasVersions(e) && hasTemplates(r.Params))
	if isUnknown {
		return hasDefaultName(e.Resource, e.Handler)
	}

	return slices.ContainsFunc(l.objects(r), func(o object) bool { return o.key == e.CurrentKey() })
}

// isGone reports whether nothing of an entry is known to be left on the host, or another NodeConfig has it.
func (l *ledger) isGone(ctx context.Context, e inventory.Entry) bool {
	if holder, _ := l.listedBy(e.ID); holder != "" {
		return true
	}

	o, err := l.open(e)
	if err != nil {
		return false
	}
	if e.Absent && !o.OwnsFiles() {
		return true
	}

	if file := e.Claim.Location(); file != "" {
		if _, err := l.host.Tree.Lstat(file); host.IsMissing(err) {
			return true
		}
	}

	if !o.Changed() {
		return e.Claim.IsZero() // a command that has never run
	}

	condition, err := o.Condition(ctx)
	return err == nil && condition == inventory.Reverted
}

// withPruned returns the units and the files of a spec, together with those of what it prunes.
func (l *ledger) withPruned(units restart.Units, files []string) (_ restart.Units, _ []string, prunes bool) {
	if l == nil {
		return units, files, false
	}

	for _, e := range l.left() {
		if !l.prunes(e) {
			continue
		}

		prunes = true
		files = slices.Concat(files, e.Files)
		units = units.With(e.Units)
	}

	return units, files, prunes
}

// A pruner is a target that also reports or prunes what its NodeConfig has left behind.
type pruner struct {
	drift.Planner
	ledger *ledger
	// resources are told about pruned ones that they watch.
	resources *sequence
}

// pruning returns the target with a pruner around it, unless l is nil.
func (l *ledger) pruning(target drift.Planner, resources *sequence) drift.Planner {
	if l == nil {
		return target
	}

	return pruner{target, l, resources}
}

func (p pruner) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, p.Planner) }

func (p pruner) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = p.Planner.Observe(ctx)
	if err != nil {
		return nil, nil, err
	}

	if err := p.ledger.unreadable(); err != nil {
		field := drift.Field{Path: drift.Path{LeftBehindField}, Value: drift.Skip{Reason: err.Error()}}
		if p.ledger.prune {
			return nil, nil, err
		}

		return append(declared, field), observed, nil
	}

	seen := map[string]bool{}

	for _, e := range p.ledger.leftBehind(ctx) {
		path := drift.Path{LeftBehindField, e.Label}

		switch {
		case seen[e.Label]:
		case p.ledger.prunes(e):
			declared = append(declared, drift.Field{Path: path})
			observed = append(observed, drift.Field{Path: path, Value: "no longer declared"})
		case p.ledger.prune:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: "left behind, because when is false"}})
		default:
			declared = append(declared, drift.Field{Path: path, Value: drift.Skip{Reason: leftBehindHint}})
		}

		seen[e.Label] = true
	}

	return declared, observed, nil
}

const leftBehindHint = "left behind; set prune: true to take it back"

// Plan prunes after the declared resources have succeeded. Only a part of a file comes right before the
// next change to that file, because its successor may be the same line.
func (p pruner) Plan(ctx context.Context, r drift.Report) (steps []drift.Step, err error) {
	own := slices.DeleteFunc(slices.Clone(r), func(f drift.Finding) bool { return f.Path[0] == LeftBehindField })

	groups := p.groups(ctx)
	if len(groups) == 0 {
		return p.Planner.Plan(ctx, own)
	}

	if !own.InSync() {
		steps, err = p.Planner.Plan(ctx, own)
	}

	for _, group := range groups {
		at := slices.IndexFunc(steps, func(s drift.Step) bool { return p.editsFileOf(s, group[0]) })
		if at < 0 {
			at = len(steps)
		}

		steps = slices.Insert(steps, at, p.step(group))
	}

	// In one field, a failure skips all that follows.
	for i := range steps {
		steps[i].Field = "resources"
	}

	return steps, err
}

// editsFileOf reports whether a step applies a resource to the file of an entry that has to be pruned before that.
func (p pruner) editsFileOf(s drift.Step, e inventory.Entry) bool {
	comesFirst := e.PruneEarly && e.Claim.IsPart()
	changesResource := !s.Recheck && len(s.Writes) > 0 && s.Writes[0][0] != LeftBehindField

	if !comesFirst || !changesResource {
		return false
	}

	return slices.ContainsFunc(p.ledger.declared, func(o object) bool {
		isApplied := o.Resource == "" || o.Resource == s.Writes[0][0] // the short form has no name
		return isApplied && o.Claim.In == e.Claim.In
	})
}

// groups returns the entries to prune by their resource, in the reverse order of their declaration.
// An Undoer follows the files that it reads, and precedes the packages and users that it needs.
func (p pruner) groups(ctx context.Context) (groups [][]inventory.Entry) {
	stays := func(e inventory.Entry) bool { return !p.ledger.prunes(e) }

	entries := slices.DeleteFunc(p.ledger.leftBehind(ctx), stays)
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
	h, _ := p.ledger.host.env.Handlers.Lookup(e.Handler)
	_, undoes := h.(handler.Undoer)

	switch {
	case undoes:
		return 1
	case inventory.Irreversible(h, e):
		return 2
	default:
		return 0
	}
}

// belongTogether reports whether a handler restores two objects in one step, as it does keys and packages.
func (p pruner) belongTogether(a, b inventory.Entry) bool {
	h, _ := p.ledger.host.env.Handlers.Lookup(a.Handler)
	_, restores := h.(handler.Restorer)

	return restores && a.PruneTogether && b.PruneTogether && a.Handler == b.Handler && slices.Equal(a.Files, b.Files)
}

func (p pruner) step(group []inventory.Entry) drift.Step {
	h, _ := p.ledger.host.env.Handlers.Lookup(group[0].Handler)

	var labels []string
	var writes []drift.Path

	for _, e := range group {
		labels = append(labels, e.Label)
		writes = append(writes, drift.Path{LeftBehindField, e.Label})
	}

	return drift.Step{
		Text:         "prune " + handler.Listed(labels),
		Writes:       writes,
		CauseFirst:   true,
		Irreversible: inventory.Irreversible(h, group[0]),
		DryRun: func(ctx context.Context) error {
			restorations, err := p.prepare(ctx, group)
			p.noteKept(restorations)

			return err
		},
		Do: func(ctx context.Context) (bool, error) {
			changed, err := p.pruneGroup(ctx, group)
			if group[0].Sensitive {
				err = redactor{values: p.ledger.config.Hidden}.err(err)
			}

			return changed, err
		},
	}
}

// prepare decides what becomes of the entries. It leaves out those that other NodeConfigs have.
func (p pruner) prepare(ctx context.Context, group []inventory.Entry) (all []*inventory.Restoration, err error) {
	h, err := newHandover(p.ledger)
	if err != nil {
		return nil, err
	}

	for _, e := range group {
		restoration, err := h.decide(ctx, e)
		if err != nil {
			return nil, err
		}

		if restoration != nil {
			all = append(all, restoration)
		}
	}

	return all, nil
}

func (p pruner) noteKept(restorations []*inventory.Restoration) {
	for _, r := range restorations {
		for _, kept := range r.Kept {
			p.ledger.note("keeping " + kept)
		}
	}
}

// pruneGroup restores the entries, marks them, and forgets their histories. After a crash, the bookkeeper
// does the last.
func (p pruner) pruneGroup(ctx context.Context, group []inventory.Entry) (changed bool, err error) {
	if err := p.ledger.host.Claims.Settled(p.ledger.host.env.Now()); err != nil {
		return false, err
	}

	restorations, err := p.prepare(ctx, group)
	if err != nil {
		return false, err
	}

	acting := slices.DeleteFunc(slices.Clone(restorations), func(r *inventory.Restoration) bool { return !r.Acts() })
	changed = len(acting) > 0

	if changed {
		if err := p.restore(ctx, group, acting); err != nil {
			return true, err
		}
	}

	p.noteKept(restorations)

	for _, r := range restorations {
		if r.Successor == "" {
			continue
		}
		if err := r.CopyHistoryTo(ctx, r.Successor); err != nil {
			return changed, err
		}
	}

	next := p.ledger.next(false)
	for _, e := range group {
		next.Find(e.ID).Pruned = true
	}

	if err := p.ledger.save(ctx, next); err != nil {
		return changed, err
	}

	for _, r := range restorations {
		if err := r.Forget(ctx); err != nil {
			return changed, err
		}
	}

	return changed, nil
}

func (p pruner) restore(ctx context.Context, group []inventory.Entry, restorations []*inventory.Restoration) error {
	defer p.ledger.host.Handlers.ForgetQueries()

	spec, err := p.ledger.spec(group[0])
	if err != nil {
		return err
	}

	if inventory.Irreversible(spec.Handler, group[0]) {
		record := &host.UndoRecord{Irreversible: "pruning " + group[0].Label}
		if err := p.ledger.host.Handlers.UndoLog().Add(ctx, record); err != nil {
			return err
		}
	}

	if err := p.resources.trigger(ctx, group[0].Resource); err != nil {
		return err
	}

	return inventory.Restore(ctx, p.ledger.host.Handlers.Call(ctx, spec), restorations)
}
