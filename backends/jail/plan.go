package jail

import (
	"context"
	"errors"
	"fmt"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// plan collects the steps of one run.
type plan struct {
	t     *target
	r     drift.Report
	spec  *apijail.Spec
	host  string // name of the jail on the host
	steps []drift.Step
	armed bool
	stuck bool // the jail could not be removed
}

// Plan returns the steps for a report. While any field is unknown it changes nothing.
func (t *target) Plan(_ context.Context, r drift.Report) ([]drift.Step, error) {
	if err := unknown(r); err != nil {
		return nil, err
	}
	p := &plan{t: t, r: r, spec: &t.rec.Spec.Spec, host: HostName(t.name())}
	exists := p.observed("root") != nil
	switch {
	case exists && p.observed("root") != t.rootPath():
		p.refuse("manage "+p.host, fmt.Sprintf("%s is a jail that Keel did not create, its root is %v: remove it, or name this one otherwise", p.host, p.observed("root")))
		return p.steps, nil
	case t.rec.Deleting:
		if steps, err := p.stop(); steps != nil || err != nil {
			return steps, err
		}
		return p.withBackoff("deletion continues", p.delete)
	case !exists && p.drifts("image") && p.drifts("dataset"):
		image := imageDataset(t.pool, p.spec.Image)
		p.refuse("create jail "+p.host, fmt.Sprintf("there is no image %s: %s", p.spec.Image, t.host.drv.NewImage(p.spec.Image, image)))
		return p.steps, nil
	}
	p.otherImage()
	if p.refuseLostVolume() {
		return p.steps, nil
	}
	if other := p.observed("network", "taken"); other != nil && p.drifts("network", "address") {
		p.refuse(attachText(linkOf(t.node, t.rec.Spec)), fmt.Sprintf("%v has the address %s, and Keel does not manage that jail: remove one of the two", other, p.spec.Network.Address))
		return p.steps, nil
	}
	switch {
	case !exists:
		return p.withBackoff("is created again", p.provision)
	case !p.drifts("running"):
		p.repair()
	case t.rec.staysStopped(p.observed("exit")):
		p.steps = append(p.steps, drift.Step{Text: "leave " + p.host + " as it is", Writes: []drift.Path{{}},
			Note: fmt.Sprintf("its command has exited and restartPolicy is %s", p.spec.RestartPolicy)})
	default:
		return p.withBackoff("is started again", p.restart)
	}
	return p.steps, nil
}

// unknown returns an error if leaves are unknown, with one of them for each reason.
func unknown(r drift.Report) error {
	known, texts := map[string]bool{}, []string(nil)
	for _, f := range r {
		if f.Verdict == drift.Unreadable && !known[f.Reason] {
			known[f.Reason] = true
			texts = append(texts, fmt.Sprintf("%s is unknown: %s", f.Path, f.Reason))
		}
	}
	if texts == nil {
		return nil
	}
	return errors.New(strings.Join(texts, "; "))
}

// otherImage adds a note if the root file system is a clone of another image. It may
// contain data, so it stays.
func (p *plan) otherImage() {
	if p.drifts("image") && !p.drifts("dataset") {
		p.steps = append(p.steps, drift.Step{Text: "make " + p.host + " from " + p.spec.Image, Writes: writes("image"),
			Note: fmt.Sprintf("its root file system is a clone of %v: delete the jail and apply it again (its volumes stay)", p.observed("image"))})
	}
}

// refuseLostVolume refuses to replace a volume that is gone by an empty one, and reports whether there is
// one.
func (p *plan) refuseLostVolume() bool {
	for _, v := range p.spec.Volumes {
		at := []string{"volumes", v.Name, "size"}
		if f, _ := p.r.At(at); f.Observed == nil && p.t.rec.had(v.Name) {
			p.refuse("create volume "+volumeDataset(p.t.pool, v.Name),
				p.t.name()+" had this volume, and it is gone: restore it, or import its pool. For an empty one, delete the jail and apply it again")
			return true
		}
	}
	return false
}

// withBackoff returns the steps, or a Wait during a backoff.
func (p *plan) withBackoff(what string, steps func()) ([]drift.Step, error) {
	p.t.mu.Lock()
	pause, last := p.t.backoff, p.t.lastErr
	p.t.mu.Unlock()
	if backoff().Ready(pause, p.t.now()) {
		steps()
		return p.steps, nil
	}
	why := ""
	if status := p.observed("exit"); last != nil {
		why = fmt.Sprintf(", the last attempt failed: %v", last)
	} else if status != nil {
		why = fmt.Sprintf(", command exited with status %v", status)
	}
	return nil, &drift.Wait{Until: pause.Until, Reason: p.t.name() + " " + what + " after a backoff" + why}
}

// staysStopped reports whether the restart policy forbids a start after this exit status,
// see exitOf. A jail whose provisioning was interrupted counts as not started yet, and so
// does a new command.
func (r *Record) staysStopped(exit any) bool {
	policy := r.Spec.Spec.RestartPolicy
	return !r.Provisioning && r.Ran == nil && (policy == apijail.Never || policy == apijail.OnFailure && exit == int64(0))
}

// observed returns the value of a field on the host.
func (p *plan) observed(path ...string) any {
	f, _ := p.r.At(path)
	return f.Observed
}

// drifts reports whether a field, or one below it, has drifted.
func (p *plan) drifts(path ...string) bool {
	for _, f := range p.r {
		if f.Verdict == drift.Drift && drift.Path(path).Covers(f.Path) {
			return true
		}
	}
	return false
}

// writes returns the paths for a step.
func writes(path ...string) []drift.Path { return []drift.Path{path} }

func (p *plan) refuse(text, reason string) {
	p.steps = append(p.steps, drift.Step{Text: text, Writes: []drift.Path{{}}, Refuse: reason})
}

// action changes the host or the record, or undoes a change.
type action func(context.Context) error

// do adds a step. The next observation lists the host again.
func (p *plan) do(field, text string, writes []drift.Path, do, undo action) {
	step := drift.Step{Field: field, Text: text, Writes: writes, Do: func(ctx context.Context) (bool, error) {
		defer p.t.host.forget()
		err := do(ctx)
		// After these errors nothing was created. After others something may exist.
		made := !errors.Is(err, driver.ErrExists) && !errors.Is(err, driver.ErrNotFound)
		return made, err
	}}
	if undo != nil {
		step.Undo = func(ctx context.Context) error {
			defer p.t.host.forget()
			return undo(ctx)
		}
	}
	p.steps = append(p.steps, step)
}

// try adds a step that counts as a start: the first one in a plan begins the backoff,
// whatever its result.
func (p *plan) try(field, text string, writes []drift.Path, do, undo action) {
	p.do(field, text, writes, func(ctx context.Context) error {
		if !p.armed {
			p.armed = true
			p.t.mu.Lock()
			p.t.backoff = backoff().Started(p.t.backoff, p.t.now())
			p.t.mu.Unlock()
		}
		return do(ctx)
	}, undo)
}

// ignore returns nil if err is the given "does not exist" error.
func ignore(err error, absent error) error {
	if errors.Is(err, absent) {
		return nil
	}
	return err
}
