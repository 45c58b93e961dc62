package update

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/core/change/health"
)

// backgroundCheck runs a Slow check on its own goroutine and caches the result, so that the check does not delay the
// heartbeats to the watchdog.
type backgroundCheck struct {
	check health.Check
	// validity is how long a success is cached before the check runs again.
	validity time.Duration
	// peers is the number of slow checks that must pass at the same time.
	peers int
	now   func() time.Time
	start func(func(context.Context))

	mu      sync.Mutex
	running bool
	expires time.Time // zero unless the last run succeeded
	failure error     // of the last run
	// unusable is the error of the last run if that was health.ErrUnusable. Such a run is treated as a success.
	unusable error
}

// result returns nil while a success is cached. Otherwise it starts the check in the background, and returns the last
// failure, or health.ErrUnconfirmed if there is none. It never waits for the check.
func (b *backgroundCheck) result(context.Context, bool) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.now().Before(b.expires) {
		return nil
	}

	if !b.running {
		b.running = true
		b.start(b.run)
	}

	if b.failure != nil {
		return b.failure
	}

	return health.ErrUnconfirmed
}

func (b *backgroundCheck) run(ctx context.Context) {
	started := b.now()
	err := b.check.RunBounded(ctx, true)

	b.mu.Lock()
	defer b.mu.Unlock()

	b.unusable = nil
	if errors.Is(err, health.ErrUnusable) {
		b.unusable = err
		err = nil
	}

	b.running = false
	b.failure = err

	switch now := b.now(); {
	case err != nil:
		b.expires = time.Time{}
	case b.expires.IsZero():
		b.expires = now.Add(b.validity)
	default:
		// Extend a repeated success by the time that all slow checks may need. On a busy node, their results would
		// otherwise expire one after another, and never all be valid at the same time.
		b.expires = now.Add(b.validity + time.Duration(b.peers)*now.Sub(started))
	}
}

// inBackground returns checks with each Slow check replaced by one that runs in the background and
// returns its latest result at once. A slow check is repeated shortly before minReady has passed,
// because some changes take effect late.
//
// stop cancels the background checks, waits for them, and returns those that could not test
// anything in their last run.
func (h healthChecker) inBackground(
	ctx context.Context,
	checks []health.Check,
	minReady time.Duration,
) (_ []health.Check, stop func() []*backgroundCheck) {
	const (
		minValidity = 15 * time.Second
		// lead is how long before the end of minReady the second run starts, so that it can finish in time.
		lead = 5 * time.Second
	)

	ctx, cancel := context.WithCancel(ctx)
	quick, slow := health.SplitSlow(checks)

	var running sync.WaitGroup
	var all []*backgroundCheck

	for _, c := range slow {
		b := &backgroundCheck{
			check:    c,
			validity: max(minReady-lead, minValidity),
			peers:    len(slow),
			now:      h.env.Now,
			start:    func(f func(context.Context)) { running.Go(func() { f(ctx) }) },
		}

		all = append(all, b)
		quick = append(quick, health.Check{Name: c.Name, Run: b.result})
	}

	return quick, func() []*backgroundCheck {
		cancel()
		running.Wait()

		return slices.DeleteFunc(all, func(b *backgroundCheck) bool { return b.unusable == nil })
	}
}
