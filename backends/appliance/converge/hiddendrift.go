package converge

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/core/drift"
)

// HiddenDrift returns a target through which keel diff reports pending work that no field of the spec shows, such as
// a wrong file mode or a hook that has not run.
func HiddenDrift(o Options) drift.Target { return hiddenDrift{newTasks(&o)} }

type hiddenDrift struct{ tasks []*task }

func (hiddenDrift) ID() string { return "derived" }

func (d hiddenDrift) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	for _, t := range d.tasks {
		want, have, err := t.observeFields(ctx)
		if err != nil {
			return nil, nil, err
		}
		if !drift.Compare(want, have).InSync() {
			continue // keel diff already reports this task's fields
		}

		p, err := t.newPlan(ctx, want, have)
		if err != nil {
			return nil, nil, err
		}

		if value := p.summary(); value != nil {
			path := append(drift.Path{"derived", "plan"}, strings.Split(strings.TrimPrefix(t.id, "derived."), ".")...)
			declared = append(declared, drift.Field{Path: path, Value: "nothing to do"})
			observed = append(observed, drift.Field{Path: path, Value: value})
		}
	}

	return declared, observed, nil
}

// summary describes the plan for keel diff, as in "apply would write /etc/timezone (mode 0644)". It omits housekeeping
// steps (Step.Internal), such as writing Keel's own state files, and returns nil if no other step remains. It returns a
// drift.Unknown if planning failed for lack of permission.
func (p *plan) summary() any {
	if errors.Is(p.err, fs.ErrPermission) {
		return drift.UnknownFrom(p.err)
	}

	var texts []string
	for _, step := range p.steps {
		if step.Refuse != "" {
			return "apply would refuse: " + step.Refuse
		}
		if !step.Internal {
			texts = append(texts, step.Text)
		}
	}

	if texts == nil {
		return nil
	}

	return "apply would " + strings.Join(texts, ", ")
}
