package nodeconfig

import (
	"cmp"
	"context"
	"fmt"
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

	return slices.ContainsFunc(l.objects(r, restart.Units{}), func(o object) bool { return o.key == e.CurrentKey() })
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

	if len(e.Claims) > 0 {
		file, isFile := claims.CutFile(e.Claims[0])
		if _, err := l.host.Tree.Lstat(file); isFile && host.IsMissing(err) {
			return true
		}
	}

	if !o.Changed() {
		return len(e.Claims) == 0 // a command that has never run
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
	*ledger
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

	if err := p.unreadable(); err != nil {
		field := drift.Field{Path: drift.Path{LeftBehindField}, Value: drift.Skip{Reason: err.Error()}}
		if p.prune {
			return nil, nil, err
		}

		return append(declared, field), observed, nil
	}

	seen := map[string]bool{}

	for _, e := range p.leftBehind(ctx) {
		path := drift.Path{LeftBehindField, e.Label}

		switch {
		case seen[e.Label]:
		case p.prunes(e):
			declared = append(declared, drift.Field{Path: path})
			observed = append(observed, drift.Field{Path: path, Value: "no longer declared"})
		case p.prune:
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

// editsFileOf reports whether a step applies a resource to the file of which an entry is a line, word or block.
func (l *ledger) editsFileOf(s drift.Step, e inventory.Entry) bool {
	isText := e.IsPart() && !hasVersions(e) && e.Handler != "keys"
	changesResource := !s.Recheck && len(s.Writes) > 0 && s.Writes[0][0] != LeftBehindField

	if !isText || !changesResource {
		return false
	}

	return slices.ContainsFunc(l.declared, func(o object) bool {
		isApplied := o.Resource == "" || o.Resource == s.Writes[0][0] // the short form has no name
		return isApplied && o.IsPart() && o.Claims[0] == e.Claims[0]
	})
}

// groups returns the entries to prune by their resource, in the reverse order of their declaration.
// Commands follow the files that they read, and precede the packages and users that they need.
func (l *ledger) groups(ctx context.Context) (groups [][]inventory.Entry) {
	entries := slices.DeleteFunc(l.leftBehind(ctx), func(e inventory.Entry) bool { return !l.prunes(e) })
	slices.Reverse(entries)
	slices.SortStableFunc(entries, func(a, b inventory.Entry) int { return cmp.Compare(l.rank(a), l.rank(b)) })

	for i, e := range entries {
		if i > 0 && l.belongTogether(entries[i-1], e) {
			groups[len(groups)-1] = append(groups[len(groups)-1], e)
		} else {
			groups = append(groups, []inventory.Entry{e})
		}
	}

	return groups
}

func (l *ledger) rank(e inventory.Entry) int {
	h, _ := l.host.env.Handlers.Lookup(e.Handler)
	_, isCommand := h.(handler.Undoer)

	switch {
	case isCommand:
		return 1
	case inventory.Irreversible(h, e):
		return 2
	default:
		return 0
	}
}

// belongTogether reports whether a handler restores two objects in one step, as it does keys and packages.
func (l *ledger) belongTogether(a, b inventory.Entry) bool {
	h, _ := l.host.env.Handlers.Lookup(a.Handler)
	_, splits := h.(handler.Splitter)
	_, restores := h.(handler.Restorer)

	return splits && restores && a.Handler == b.Handler && slices.Equal(a.Files, b.Files)
}

func (p pruner) step(group []inventory.Entry) drift.Step {
	h, _ := p.host.env.Handlers.Lookup(group[0].Handler)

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
				err = redactor{values: p.config.Hidden}.err(err)
			}

			return changed, err
		},
	}
}

// prepare decides what becomes of the entries. It leaves out those that other NodeConfigs have.
func (l *ledger) prepare(ctx context.Context, group []inventory.Entry) (all []*inventory.Restoration, err error) {
	others, err := l.otherClaims()
	if err != nil {
		return nil, err
	}
	if _, err := others.Unclaimed(nil); err != nil {
		return nil, err
	}

	for _, e := range group {
		holder, err := l.listedBy(e.ID)
		if err != nil {
			return nil, fmt.Errorf("read the inventory: %w", err)
		}

		if holder := cmp.Or(holder, others.Holder(e.Claims)); holder != "" {
			l.note(fmt.Sprintf("keeping %s: NodeConfig %s declares it", e.Label, holder))
			continue
		}

		o, err := l.open(e)
		if err != nil {
			return nil, err
		}

		restoration, err := l.leaveToSuccessor(ctx, others, e, o)
		if restoration == nil && err == nil {
			restoration, err = o.Prepare(ctx, e.Label, func(files []string) ([]string, error) {
				return unclaimedOrOwn(others, e, files)
			})
		}
		if err != nil {
			return nil, err
		}

		if !o.Changed() && (e.Absent || len(e.Claims) == 0) {
			restoration.Kept = nil // there is nothing to keep
		}

		all = append(all, restoration)
	}

	return all, nil
}

// otherClaims returns the claims on the host without those that this NodeConfig is giving up.
func (l *ledger) otherClaims() (*claims.Registry, error) {
	own := &claims.Claimant{Name: l.config.Name}

	var lists [][]string
	for _, o := range l.declared {
		list, _ := claims.Of(o.handler, o.params)
		lists = append(lists, list)
	}

	own.Claims = claims.Join(lists)

	registry := l.host.Claims.Replacing(l.config.Name, own)
	if !l.host.cli {
		return registry, nil
	}

	registry.Complete(l.host.env.ReadErr, l.host.env.Now())

	// The CLI may not have been given the documents of the other NodeConfigs.
	stored, err := l.store.Lists()
	if err != nil {
		return nil, fmt.Errorf("read the inventory: %w", err)
	}

	for _, list := range stored {
		if !registry.Has(list.Name) {
			registry.Set(list.Name, claimantOf(list))
		}
	}

	return registry, nil
}

// claimantOf returns what a NodeConfig has claimed in its last run.
func claimantOf(list *inventory.List) *claims.Claimant {
	claimant := &claims.Claimant{Name: list.Name, Commands: map[string]string{}}

	var lists [][]string

	for _, e := range list.Entries {
		if e.Left {
			continue
		}

		lists = append(lists, e.Claims)

		if e.Script != "" {
			claimant.Commands[e.Script] = e.ID
		}
	}

	claimant.Claims = claims.Join(lists)

	return claimant
}

// unclaimedOrOwn returns the files that nobody claims. Others may share the file of which e is a part.
func unclaimedOrOwn(others *claims.Registry, e inventory.Entry, files []string) ([]string, error) {
	free, err := others.Unclaimed(files)
	if e.IsPart() && !claims.IsArchive(e.Claims) && len(files) == 1 {
		return files, err
	}

	return free, err
}

func (l *ledger) noteKept(restorations []*inventory.Restoration) {
	for _, r := range restorations {
		for _, kept := range r.Kept {
			l.note("keeping " + kept)
		}
	}
}

// pruneGroup restores the entries, marks them, and forgets their histories. After a crash, the bookkeeper
// does the last.
func (p pruner) pruneGroup(ctx context.Context, group []inventory.Entry) (changed bool, err error) {
	if err := p.host.Claims.Settled(p.host.env.Now()); err != nil {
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

	next := p.next(false)
	for _, e := range group {
		next.Find(e.ID).Pruned = true
	}

	if err := p.save(ctx, next); err != nil {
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
	defer p.host.Handlers.ForgetQueries()

	spec, err := p.spec(group[0])
	if err != nil {
		return err
	}

	if inventory.Irreversible(spec.Handler, group[0]) {
		record := &host.UndoRecord{Irreversible: "pruning " + group[0].Label}
		if err := p.host.Handlers.UndoLog().Add(ctx, record); err != nil {
			return err
		}
	}

	if err := p.resources.trigger(ctx, group[0].Resource); err != nil {
		return err
	}

	return inventory.Restore(ctx, p.host.Handlers.Call(ctx, spec), restorations)
}
