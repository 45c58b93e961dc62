package nodeconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// A handover decides whether what a NodeConfig gives up is restored, or passes to someone who still declares it.
type handover struct {
	ledger *ledger
	// others has all claims on the host that remain.
	others *claims.Registry
}

// newHandover fails unless all claims on the host are known.
func newHandover(l *ledger) (handover, error) {
	others, err := l.otherClaims()
	if err != nil {
		return handover{}, err
	}

	_, err = others.Unclaimed(nil)

	return handover{ledger: l, others: others}, err
}

// otherClaims returns the claims on the host without those that this NodeConfig is giving up.
func (l *ledger) otherClaims() (*claims.Registry, error) {
	own := &claims.Claimant{Name: l.config.Name}
	for _, o := range l.declared {
		own.Claims = append(own.Claims, claims.Known(o.described.Claims())...)
	}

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

	for _, e := range list.Entries {
		if e.Left {
			continue
		}

		claimant.Claims = append(claimant.Claims, handler.Object{ID: e.Claim}.Claims()...)

		if e.IsScript() {
			claimant.Commands[e.Script] = e.ID
		}
	}

	return claimant
}

// decide returns what becomes of an entry, or nil if another NodeConfig has the same object.
func (h handover) decide(ctx context.Context, e inventory.Entry) (*inventory.Restoration, error) {
	holder, err := h.ledger.listedBy(e.ID)
	if err != nil {
		return nil, fmt.Errorf("read the inventory: %w", err)
	}

	if holder := cmp.Or(holder, h.others.Holder(e.Claim)); holder != "" {
		h.ledger.note(fmt.Sprintf("keeping %s: NodeConfig %s declares it", e.Label, holder))
		return nil, nil
	}

	o, err := h.ledger.open(e)
	if err != nil {
		return nil, err
	}

	restoration, err := h.leaveToSuccessor(ctx, e, o)
	if restoration == nil && err == nil {
		restoration, err = o.Prepare(ctx, e.Label, func(files []string) ([]string, error) {
			return h.unclaimedOrOwn(e, files)
		})
	}
	if err != nil {
		return nil, err
	}

	if !o.Changed() && (e.Absent || e.Claim.IsZero()) {
		restoration.Kept = nil // there is nothing to keep
	}

	return restoration, nil
}

// unclaimedOrOwn returns the files that nobody claims. Others may share the file of which e is a part.
func (h handover) unclaimedOrOwn(e inventory.Entry, files []string) ([]string, error) {
	free, err := h.others.Unclaimed(files)
	if e.Claim.IsPart() && !e.IsArchive() && len(files) == 1 {
		return files, err
	}

	return free, err
}

// leaveToSuccessor returns nil unless a NodeConfig declares an object under another identity.
func (h handover) leaveToSuccessor(
	ctx context.Context,
	e inventory.Entry,
	o *inventory.Object,
) (*inventory.Restoration, error) {
	if !o.Changed() {
		return nil, nil
	}
	if !e.IsScript() {
		return h.leavePart(ctx, e, o)
	}

	holder, successor := h.others.Runner(e.Script)
	if holder == "" {
		return nil, nil
	}

	list, err := h.ledger.store.Load(FileName(holder))
	if err != nil {
		return nil, fmt.Errorf("read the inventory: %w", err)
	}

	successor = cmp.Or(claimantOf(list).Commands[e.Script], successor)

	// What it has derived from the pruned files must still go.
	if e.Follower && e.Claim.IsZero() {
		return o.Repeat(e.Label, successor), nil
	}

	return o.LeaveTo(e.Label, holder, successor), nil
}

// leavePart is leaveToSuccessor for a part of a file. One that Keel has changed already is no successor:
// each of the two has its own edit.
func (h handover) leavePart(
	ctx context.Context,
	e inventory.Entry,
	o *inventory.Object,
) (*inventory.Restoration, error) {
	spec, err := h.ledger.spec(e)

	editor, ok := spec.Handler.(handler.LineEditor)
	if !ok || !e.Claim.IsPart() {
		return nil, err
	}

	request := h.ledger.host.Handlers.Request(spec)

	for _, part := range h.others.Parts(e.Claim.In) {
		overlaps, err := editor.Overlaps(request, e.Claim, part.Claim, o.EditedLines())
		if err != nil {
			return nil, err
		}

		id := inventory.IDOf(part.Claim)
		if !overlaps || h.hasDrift(ctx, id) {
			continue
		}

		successor, err := h.ledger.store.Object(id, spec.Handler, request)
		if err != nil {
			return nil, err
		}
		if !successor.Changed() {
			return o.LeaveTo(e.Label, part.Holder, id), nil
		}
	}

	return nil, nil
}

// hasDrift reports whether the NodeConfig itself declares an object, and has yet to change it. Its predecessor
// may be in the way.
func (h handover) hasDrift(ctx context.Context, id string) bool {
	i := slices.IndexFunc(h.ledger.declared, func(o object) bool { return o.ID == id })
	if i < 0 {
		return false
	}

	o := h.ledger.declared[i]
	spec := handler.Spec{ID: h.ledger.config.Name, Handler: o.handler, Params: o.described.Params}
	res := drift.Check(ctx, h.ledger.host.Handlers.Target(spec))

	return res.Err != nil || !res.Before.InSync()
}
