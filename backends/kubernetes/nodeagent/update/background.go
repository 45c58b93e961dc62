package update

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/core/change/health"
)

// backgroundCheck runs a Slow check without holding up the heartbeats of an update.
type backgroundCheck struct {
	check health.Check
	// validity is how long a success counts before the check runs again.
	validity time.Duration
	// peers is the number of slow checks that must pass at the same time.
	peers int
	now   func() time.Time
	start func(func(context.Context))

	mu      sync.Mutex
	running bool
	expires time.Time // zero unless the last run succeeded
	failure error     // of the last run
	// unusable is set if the last run could say nothing, which counts as a success.
	unusable error
}

// result returns the latest result, and starts the check if that is outdated.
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
		// On a busy node, the checks would otherwise expire in turn, and never all count at once.
		b.expires = now.Add(b.validity + time.Duration(b.peers)*now.Sub(started))
	}
}

// inBackground returns checks that all answer at once. Each slow one passes twice in the course of
// minReady, because some changes take effect late. stop ends them, and returns those that have become unusable.
func (h healthChecker) inBackground(
	ctx context.Context,
	checks []health.Check,
	minReady time.Duration,
) (_ []health.Check, stop func() []*backgroundCheck) {
	const (
		minValidity = 15 * time.Second
		// lead lets the second run end before minReady does.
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
