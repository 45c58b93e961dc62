package update

import (
	"cmp"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/plugin"
)

func TestInBackground_slowChecksDoNotExpireInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const busy = 20 * time.Second

		taking := func(duration time.Duration) health.Check {
			return health.Check{Slow: true, Run: func(context.Context, bool) error {
				<-time.After(duration)
				duration = busy

				return nil
			}}
		}

		checker := healthChecker{env: plugin.Env{Now: time.Now}}

		checks, stop := checker.inBackground(t.Context(), []health.Check{taking(2 * time.Second), taking(busy)}, 0)
		defer stop()

		for start := time.Now(); cmp.Or(health.RunAll(t.Context(), checks, true)...) != nil; <-time.After(time.Second) {
			if time.Since(start) > 2*time.Minute {
				t.Fatal("the checks never pass together")
			}
		}
	})
}
