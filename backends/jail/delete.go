package jail

import (
	"context"
	"fmt"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// stop sends SIGTERM and then returns a Wait until the command has exited or the grace
// period is over, so that other jails are not blocked. It returns nothing once the jail
// may be deleted.
func (p *plan) stop() ([]drift.Step, error) {
	t := p.t
	grace, _ := p.spec.StopGracePeriod.Duration() // a record has a valid spec
	t.mu.Lock()
	passed := t.now().Sub(t.stopped)
	requested := !t.stopped.IsZero()
	t.mu.Unlock()
	switch {
	case p.observed("running") != true || grace == 0:
		return nil, nil
	case !requested:
		p.do("delete", "ask the command of "+p.host+" to end", nil, func(ctx context.Context) error {
			t.mu.Lock()
			t.stopped = t.now() // the grace period starts even if the signal fails
			t.mu.Unlock()
			return t.host.drv.Jails.Stop(ctx, p.host)
		}, nil)
		return p.steps, nil
	case passed < 0 || passed >= grace: // negative: the clock went back
		return nil, nil
	}
	const soon = 200 * time.Millisecond // most commands exit immediately
	return nil, &drift.Wait{Until: t.now().Add(min(max(passed, soon), grace-passed)), Reason: "the command of " + p.host + " is ending"}
}

// delete removes a jail but no volume. The link goes first, because the host would get
// it back as an orphan. The record goes last, because a delete continues from it after
// a crash. A failed step ends the attempt.
func (p *plan) delete() {
	const field = "delete"
	d, t := p.t.host.drv, p.t
	if p.drifts("network", "link") {
		link := linkName(t.name())
		p.try(field, "detach "+p.host, writes("network"),
			func(ctx context.Context) error { return d.Network.Detach(ctx, link) }, nil)
	}
	if p.drifts("root") {
		p.try(field, "destroy jail "+p.host, writes("root"), p.destroy, nil)
	}
	for i := len(p.spec.Volumes) - 1; i >= 0; i-- {
		v := p.spec.Volumes[i]
		if p.drifts("volumes", v.Name) {
			p.try(field, fmt.Sprintf("unmount %s from %s", v.MountPath, p.host), writes("volumes", v.Name),
				func(ctx context.Context) error { return p.unmount(ctx, v) }, nil)
		}
	}
	if p.drifts("dataset") {
		dataset := rootDataset(t.pool, t.name())
		p.try(field, "destroy dataset "+dataset, writes("dataset"),
			func(ctx context.Context) error { return ignore(d.Datasets.Destroy(ctx, dataset), driver.ErrNotFound) }, nil)
	}
	if p.drifts("resources") {
		p.try(field, "remove limits of "+p.host, writes("resources"),
			func(ctx context.Context) error { return d.Jails.RemoveLimits(ctx, p.host) }, nil)
	}
	p.try(field, "remove the record of "+t.name(), writes("record"), p.removeRecord, nil)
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
	if err := p.t.host.drv.Jails.Forget(ctx, p.host); err != nil {
		return err
	}
	if err := p.t.store.Remove(p.t.name()); err != nil {
		return err
	}
	p.t.gone = true
	return nil
}
