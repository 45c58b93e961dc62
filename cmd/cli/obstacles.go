package cli

import (
	"context"
	"slices"
	"time"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Time limits of plugin.Backend.CheckHost. After a change, an agent may need a few of its passes to adapt to it.
const (
	checkBeforeTimeout = 2 * time.Second
	checkAfterTimeout  = 15 * time.Second
)

// obstacles returns the answers of plugin.Backend.CheckHost that are not empty, such as a firewall that cuts off jails.
func (c catalog) obstacles(ctx context.Context, env plugin.Env, timeout time.Duration) (found []string) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for _, backend := range c.backends() {
		if backend.CheckHost == nil {
			continue
		}

		if obstacle := backend.CheckHost(ctx, env); obstacle != "" {
			found = append(found, obstacle)
		}
	}

	return found
}

// warnOfNewObstacles warns if this run has made the host obstruct what a backend runs on it. No health check of the
// documents has to fail for that, so the user would otherwise see only a success.
func (run *applyRun) warnOfNewObstacles(ctx context.Context) {
	isUnchanged := run.results.Count(report.Unchanged) == len(run.results.List)
	if run.transaction == nil || run.DryRun || isUnchanged {
		return
	}

	for _, obstacle := range run.catalog().obstacles(ctx, run.env, checkAfterTimeout) {
		if !slices.Contains(run.obstaclesBefore, obstacle) {
			run.warn("after this change", obstacle)
		}
	}
}
