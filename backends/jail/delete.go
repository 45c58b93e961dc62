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
	d, t := p.t.Driver, p.t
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
				func(ctx context.Context) error { return p.unmount(ctx, v) }, nil)
		}
	}
	if p.drifts("dataset") {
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
		if f.Path.String() == "record" || f.Verdict == drift.Same || f.Verdict == drift.NotDeclared || f.Verdict == drift.NotCompared {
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
	if p.t.rec.Next != nil {
		return p.t.promote(ctx)
	}
	if err := p.t.Driver.Jails.Forget(ctx, p.host); err != nil {
		return err
	}
	if err := p.t.Store.Remove(p.t.name()); err != nil {
		return err
	}
	p.t.gone = true
	return nil
}

// unmountOthers unmounts everything below the root, deepest first, because the jail or an
// operator has mounted something that would keep the volumes or the root busy.
func (p *plan) unmountOthers(ctx context.Context) error {
	mounts, err := p.t.Driver.Mounts.List(ctx)
	slices.SortStableFunc(mounts, func(a, b driver.Mounted) int { return len(b.Target) - len(a.Target) })
	for _, m := range mounts {
		if strings.HasPrefix(m.Target, p.t.rootPath()+"/") {
			err = errors.Join(err, ignore(p.t.Driver.Mounts.Unmount(ctx, m.Target), driver.ErrNotMounted))
		}
	}
	return err
}

// destroyRoot destroys the root, or leaves it to collect if a dying jail still holds it.
func (p *plan) destroyRoot(ctx context.Context) error {
	t := p.t
	err := t.Driver.Datasets.Destroy(ctx, t.rootDataset())
	if errors.Is(err, driver.ErrDying) {
		err = t.Store.retire(ctx, rootName(t.name(), t.rec.Instance))
		t.retired = err == nil
	}
	return ignore(err, driver.ErrNotFound)
}

// collect destroys retired roots. It runs beside the loop, so a busy one delays no jail.
// onLoop is drift.Loop.Call.
func (m *Manager) collect(ctx context.Context, onLoop func(context.Context, func(context.Context)) error) {
	var roots []string
	// Only the loop uses the store. It also reports an unreadable state directory.
	if onLoop(ctx, func(context.Context) { roots, _ = m.options.Store.retired() }) != nil {
		return
	}
	for _, root := range roots {
		err := ignore(m.options.Driver.Datasets.Destroy(ctx, rootDataset(m.options.Pool, root)), driver.ErrNotFound)
		_ = onLoop(ctx, func(context.Context) {
			if err == nil {
				err = m.options.Store.forgetRetired(root)
			}
			if ignore(err, driver.ErrDying) != nil {
				m.options.Done(drift.Result{Target: "root/" + root, Err: err})
			}
		})
	}
}

// promote replaces the record of a deleted jail with its successor.
func (t *target) promote(ctx context.Context) (err error) {
	next := *t.rec.Next
	next.Stopped, next.Volumes = t.rec.Stopped, t.rec.existingVolumes()
	if next.Instance, err = t.Store.freeInstance(t.name()); err != nil {
		return err
	}
	if err := t.record(ctx, func(r *Record) { *r = next }); err != nil {
		return err
	}
	t.retired, t.unfinished = false, true
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history, t.backoff = history{restarts: t.history.restarts}, drift.BackoffState{}
	return nil
}
