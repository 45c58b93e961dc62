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

// maxOutages is how many times a node retries a revision whose failure looked like an outage. There must be a limit,
// because damage that outlasts the rollback looks like an outage too.
const maxOutages = 2

// recovery is the health of a node after a rollback.
type recovery struct {
	// failure is the error of a check that still fails, or nil if the node has recovered.
	failure error
	// isOutage is set if the failing check is the one that caused the rollback, and depends on a remote server such as
	// a registry.
	isOutage bool
}

// awaitRecovery waits for the health checks to pass again after a rollback. The cause argument says why the batch was
// rolled back.
func (m *Manager) awaitRecovery(ctx context.Context, bt *batch, cause string) recovery {
	await := func(checks []health.Check) error {
		return health.AwaitRecovery(ctx, checks, bt.first().Rollout.ProgressDeadline(), m.Env.Now, m.Catalog.Sync)
	}

	checks := m.health.checksOfBatch(bt)

	i := slices.IndexFunc(checks, func(c health.Check) bool { return c.Remote && strings.HasPrefix(cause, c.Name+": ") })
	if i < 0 {
		return recovery{failure: await(checks)}
	}

	// A remote check caused the rollback. Run it again as soon as the quick checks show that the node is up. If it ran
	// later, an outage might have ended, and the revision would be blamed for it.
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

// excuseLastFailure marks the latest failure as caused by an outage, so that the node tries the revision again once its
// checks pass. It does so at most maxOutages times for the same content.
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
		const prefix = "rolled back, and will try again once this check passes, because it also fails without the change: "

		last.Outage = true
		last.Phase = v1alpha1.PhaseWaiting
		last.Message = nodeconfig.Truncate(prefix+report.OneLine(outage), maxMessage)
	}
}
