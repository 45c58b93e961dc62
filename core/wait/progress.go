package wait

import (
	"context"
	"slices"
	"sync"
	"time"
)

// announceAfter is how long an activity runs before it is shown to the user.
const announceAfter = 2 * time.Second

type progressKey struct{}

// progress holds the activities of a command that have not ended, outermost first.
type progress struct {
	show func(activity string)

	mu      sync.Mutex
	running []*string
	shown   string
}

// WithProgress returns a context in which Announce reports slow activities to the given function. That function is
// called on another goroutine, but never concurrently.
func WithProgress(ctx context.Context, show func(activity string)) context.Context {
	return context.WithValue(ctx, progressKey{}, &progress{show: show})
}

// Announce marks the start of an activity, such as "restart nginx". Call the returned function at its end. If the
// activity takes longer than two seconds, the innermost activity that is running at that time is shown to the user. The
// text must contain no secret. Announce does nothing unless ctx comes from WithProgress.
func Announce(ctx context.Context, activity string) (done func()) {
	p, ok := ctx.Value(progressKey{}).(*progress)
	if !ok {
		return func() {}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.running = append(p.running, &activity)
	timer := time.AfterFunc(announceAfter, p.showInnermost)

	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()

		timer.Stop()
		p.running = slices.DeleteFunc(p.running, func(other *string) bool { return other == &activity })
	}
}

func (p *progress) showInnermost() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if n := len(p.running); n > 0 && *p.running[n-1] != p.shown {
		p.shown = *p.running[n-1]
		p.show(p.shown)
	}
}
