package update

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/report"
)

// maxOutages is how often a node excuses a revision. One whose damage outlasts its rollback looks like an outage too.
const maxOutages = 2

// recovery is the health of a node after a rollback.
type recovery struct {
	// failure is that of a check that still fails.
	failure error
	// isOutage is set if that check has caused the rollback, and depends on a server elsewhere.
	isOutage bool
}

// awaitRecovery waits for the checks to pass again. cause is why the batch was rolled back.
func (m *Manager) awaitRecovery(ctx context.Context, bt *batch, cause string) recovery {
	await := func(checks []health.Check) error {
		return health.AwaitRecovery(ctx, checks, bt.first().Rollout.ProgressDeadline(), m.Env.Now, m.Catalog.Sync)
	}

	checks := m.health.checksOfBatch(bt)

	i := slices.IndexFunc(checks, func(c health.Check) bool { return c.Remote && strings.HasPrefix(cause, c.Name+": ") })
	if i < 0 {
		return recovery{failure: await(checks)}
	}

	// The suspect runs as soon as the node is up, because the outage may be about to end.
	quick, _ := health.SplitSlow(checks)

	failure := await(quick)
	if failure == nil && checks[i].Slow {
		failure = health.FirstFailure(ctx, checks[i:i+1])
	}
	if failure == nil {
		failure = await(checks)
	}

	return recovery{failure: failure, isOutage: strings.HasPrefix(report.OneLine(failure), checks[i].Name+": ")}
}

// excuseLastFailure lets the node try the revision of its attempt again, once its checks pass.
func (s *state) excuseLastFailure(outage error) {
	if s.Unrecovered == nil || s.Attempt.isJoin() {
		return
	}

	last := &s.Failures[len(s.Failures)-1]
	excused := 0

	for _, f := range s.Failures {
		if f.Outage && f.Checksum == last.Checksum && f.Retry == last.Retry {
			excused++
		}
	}

	if excused < maxOutages {
		const prefix = "rolled back, and will try again once this passes, which also fails without the change: "

		last.Outage = true
		last.Phase = v1alpha1.PhaseWaiting
		last.Message = nodeconfig.Truncate(prefix+report.OneLine(outage), maxMessage)
	}
}
