package nodeagent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"reflect"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// factCache holds the most recently collected facts.
type factCache struct {
	interval time.Duration
	log      *slog.Logger

	current   *facts.Facts // nil until the first success
	collected time.Time    // last success
	attempted time.Time    // last attempt
	err       error        // from the last attempt
}

func (c *factCache) invalidate() { c.attempted = time.Time{} }

// refresh collects the facts if they have expired and reports whether they changed. On
// failure the cached facts remain in use.
func (c *factCache) refresh(ctx context.Context, src source.Source, files *host.View, now time.Time) bool {
	age := now.Sub(c.attempted)
	if c.current != nil && age >= 0 && age < c.interval {
		return false
	}

	f, err := src.Facts(ctx, files)
	switch {
	case ctx.Err() != nil:
		return false
	case errors.Is(cmp.Or(err, c.err), source.ErrNotSynced):
		// The source logs the cause itself.
	case err != nil && err.Error() != nodeconfig.ErrorText(c.err):
		c.log.Error("failed to collect facts; using cached facts if available", "err", report.OneLine(err))
	case err == nil && c.err != nil:
		c.log.Info("fact collection recovered")
	}

	c.attempted = now
	c.err = err

	if err != nil {
		return false
	}

	changed := !reflect.DeepEqual(c.current, &f)
	c.current = &f
	c.collected = now

	return changed
}
