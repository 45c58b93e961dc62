package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/drift"
)

// A teardownPlan adds the steps that remove a jail from the host, for good or for its successor.
type teardownPlan struct{ *plan }

// proceed stops nothing unless the deletion can complete.
func (p teardownPlan) proceed(ctx context.Context) error {
	if p.seen.command.alive && p.t.stopping.signalled.IsZero() {
		if err := p.t.Driver.Datasets.CanDestroy(ctx, p.t.rootDataset()); err != nil {
			return err
		}
	}

	if done, err := p.stop(); !done {
		return err
	}

	return p.withBackoff("deletion continues", p.delete)
}

// delete removes a jail but no volume. The link goes first, because the host would get
// it back as an orphan. The record goes last, because a delete continues from it after
// a crash. A failed step ends the attempt.
func (p teardownPlan) delete() {
	const field = "delete"
	d := p.t.Driver
	t := p.t

	if p.seen.network.link.drifts() {
		link := linkName(t.name())
		p.try(field, "detach "+p.host, writes(fieldNetwork),
			func(ctx context.Context) error { return d.Network.Detach(ctx, link) }, nil)
	}

	if p.seen.root.drifts() {
		p.try(field, "destroy jail "+p.host, writes(fieldRoot), p.destroy, nil)
	}
	if p.seen.otherMounts {
		p.try(field, "unmount other file systems below "+t.rootPath(), nil, p.t.mounts().UnmountAll, nil)
	}

	for _, v := range slices.Backward(p.seen.volumes) {
		if v.mounted.drifts() {
			p.try(field, fmt.Sprintf("unmount %s from %s", v.MountPath, p.host), writes(fieldVolumes, v.field),
				func(ctx context.Context) error { return t.mounts().Unmount(ctx, v.Volume) }, nil)
		}
	}

	if p.seen.dataset.drifts() {
		p.keepImageVolumes(field)

		dataset := t.rootDataset()
		p.try(field, "destroy dataset "+dataset, writes(fieldDataset), p.destroyRoot, nil)
	}

	if p.seen.limits.drifts() {
		p.try(field, "remove limits of "+p.host, writes(fieldResources),
			func(ctx context.Context) error { return d.Jails.RemoveLimits(ctx, p.host) }, nil)
	}

	p.try(field, "remove the record of "+t.name(), everything(), p.removeRecord, nil)
}

// removeRecord removes the record and the output once an observation shows that nothing else
// is left.
func (p teardownPlan) removeRecord(ctx context.Context) error {
	p.t.host.forget()

	seen, err := p.t.observe(ctx)
	if err != nil {
		return err
	}

	seen.record = nil // only that may be left
	left := seen.sides()

	for _, f := range drift.Compare(left.declared, left.observed) {
		switch f.Verdict {
		case drift.Unreadable:
			return fmt.Errorf("whether %s is gone is unknown: %s", f.Path, f.Reason)
		case drift.Drift:
			return fmt.Errorf("%s is still there: %s", f.Path, drift.Text(f.Observed))
		}
	}

	if err := p.t.Driver.Network.Prune(ctx); err != nil {
		return err
	}

	if p.t.rec.Phase == Replacing {
		return p.t.promote(ctx)
	}

	if err := p.t.Driver.Isolate(ctx, func(policy *isolation.Policy) { policy.RemoveJail(p.t.name()) }); err != nil {
		return err
	}

	if err := p.t.Driver.Jails.Forget(ctx, p.host); err != nil {
		return err
	}

	return p.t.remove()
}

// destroyRoot destroys the root, or leaves it to the collector if something still holds it.
func (p teardownPlan) destroyRoot(ctx context.Context) error {
	t := p.t
	err := t.Driver.Datasets.Destroy(ctx, t.rootDataset())
	if errors.Is(err, driver.ErrHeld) {
		err = t.Store.retire(ctx, t.rec.rootName())
		t.stopping.rootRetired = err == nil
	}

	return ignore(err, driver.ErrNotFound)
}

// promote replaces the record of a removed jail with its successor.
func (t *target) promote(ctx context.Context) error {
	instance, err := t.Store.freeInstance(t.name())
	if err != nil {
		return err
	}

	next := *t.rec.Next
	next.Instance = instance

	// A volume that the successor does not declare may be deleted, and is then not lost.
	next.UsedVolumes = slices.DeleteFunc(next.managedVolumes(), func(volume string) bool {
		return !t.rec.hasUsed(volume)
	})

	next.Trial = next.trialAfter(t.rec, true)

	if err := t.save(ctx, next); err != nil {
		return err
	}

	t.run.unfinished = true
	t.stopping = stopProgress{}
	t.history = history{restarts: t.history.restarts, promoted: t.Now()}
	t.backoff = drift.BackoffState{}

	return nil
}
