package jail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// delete removes a jail but no volume. The link goes first, because the host would get
// it back as an orphan. The record goes last, because a delete continues from it after
// a crash. A failed step ends the attempt.
func (p *plan) delete() {
	const field = "delete"
	d := p.t.Driver
	t := p.t

	if p.drifts("network", "link") {
		link := linkName(t.name())
		p.try(field, "detach "+p.host, writes("network"),
			func(ctx context.Context) error { return d.Network.Detach(ctx, link) }, nil)
	}

	if p.drifts("root") {
		p.try(field, "destroy jail "+p.host, writes("root"), p.destroy, nil)
	}
	if p.observed("mounts") != nil {
		p.try(field, "unmount other file systems below "+t.rootPath(), nil, p.unmountOthers, nil)
	}

	for i := len(p.spec.Volumes) - 1; i >= 0; i-- {
		v := p.spec.Volumes[i]
		if p.drifts("volumes", v.Name) {
			p.try(field, fmt.Sprintf("unmount %s from %s", v.MountPath, p.host), writes("volumes", v.Name),
				func(ctx context.Context) error { return t.unmount(ctx, v) }, nil)
		}
	}

	if p.drifts("dataset") {
		p.keepImageVolumes(field)

		dataset := t.rootDataset()
		p.try(field, "destroy dataset "+dataset, writes("dataset"), p.destroyRoot, nil)
	}

	if p.drifts("resources") {
		p.try(field, "remove limits of "+p.host, writes("resources"),
			func(ctx context.Context) error { return d.Jails.RemoveLimits(ctx, p.host) }, nil)
	}

	p.try(field, "remove the record of "+t.name(), everything(), p.removeRecord, nil)
}

// removeRecord removes the record and the output once an observation shows that nothing else
// is left.
func (p *plan) removeRecord(ctx context.Context) error {
	p.t.host.forget()

	declared, observed, err := p.t.Observe(ctx)
	if err != nil {
		return err
	}

	for _, f := range drift.Compare(declared, observed) {
		leftOver := f.Verdict != drift.Same && f.Verdict != drift.NotDeclared && f.Verdict != drift.NotCompared
		if !leftOver || f.Path.String() == "record" {
			continue
		}
		if f.Verdict == drift.Unreadable {
			return fmt.Errorf("whether %s is gone is unknown: %s", f.Path, f.Reason)
		}

		return fmt.Errorf("%s is still there: %s", f.Path, drift.Text(f.Observed))
	}

	if err := p.t.Driver.Network.Prune(ctx); err != nil {
		return err
	}

	if p.t.rec.Phase == Replacing {
		return p.t.promote(ctx)
	}

	if err := p.t.Driver.Jails.Forget(ctx, p.host); err != nil {
		return err
	}

	return p.t.remove()
}

// unmountOthers unmounts everything below the root, deepest first, because the jail or an
// operator has mounted something that would keep the volumes or the root busy.
func (p *plan) unmountOthers(ctx context.Context) error {
	return unmountBelow(ctx, p.t.Driver.Mounts, p.t.rootPath())
}

func unmountBelow(ctx context.Context, drv driver.Mounts, root string) error {
	mounts, err := drv.List(ctx)
	slices.SortStableFunc(mounts, func(a, b driver.Mounted) int { return len(b.Target) - len(a.Target) })

	for _, m := range mounts {
		if strings.HasPrefix(m.Target, root+"/") {
			err = errors.Join(err, ignore(drv.Unmount(ctx, m.Target), driver.ErrNotMounted))
		}
	}

	return err
}

// destroyRoot destroys the root, or leaves it to the collector if a dying jail still holds it.
func (p *plan) destroyRoot(ctx context.Context) error {
	t := p.t
	err := t.Driver.Datasets.Destroy(ctx, t.rootDataset())
	if errors.Is(err, driver.ErrDying) {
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
	t.history = history{restarts: t.history.restarts}
	t.backoff = drift.BackoffState{}

	return nil
}
