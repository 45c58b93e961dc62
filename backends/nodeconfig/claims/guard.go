package claims

import (
	"context"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// Guard wraps a target so that it fails while an older NodeConfig owns one of its claims.
func (r *Registry) Guard(target drift.Planner, id string, config *Claimant) drift.Planner {
	return exclusive{Planner: target, claims: r, id: id, config: config}
}

// exclusive resolves its claims again under the host lock and after any target has
// changed the host, because a new directory or symlink can make two paths refer to the
// same file.
type exclusive struct {
	drift.Planner
	claims *Registry
	id     string
	config *Claimant
}

func (e exclusive) Texts(ctx context.Context) drift.Texts {
	return drift.TextsOf(ctx, e.Planner)
}

func (e exclusive) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	if err := e.claims.recheck(e.id); err != nil {
		return nil, nil, report.Invalid(err)
	}
	return e.Planner.Observe(ctx)
}

func (e exclusive) Plan(ctx context.Context, r drift.Report) ([]drift.Step, error) {
	e.claims.Set(e.id, e.config)

	if err := e.claims.Conflict(e.id); err != nil {
		return nil, report.Invalid(err)
	}

	steps, err := e.Planner.Plan(ctx, r)
	for i, s := range steps {
		if do := s.Do; do != nil {
			steps[i].Do = func(ctx context.Context) (bool, error) {
				changed, err := do(ctx)
				if changed {
					e.claims.hostChanged(e.id, e.config)
				}

				return changed, err
			}
		}
	}

	return steps, err
}

// hostChanged invalidates the resolved claims after a NodeConfig has modified the host.
func (r *Registry) hostChanged(id string, config *Claimant) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.changes++
	r.set(id, config)
}

// recheck returns the conflict of a NodeConfig, resolving its claims again if the host
// has changed.
func (r *Registry) recheck(id string) error {
	r.mu.Lock()
	if m := r.members[id]; m != nil && m.seen != r.changes {
		r.set(id, m.config)
	}
	r.mu.Unlock()

	return r.Conflict(id)
}
