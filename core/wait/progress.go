package wait

import (
	"context"
	"slices"
	"sync"
	"time"
)

// announceAfter is how long an activity may take before a person wants to know about it.
const announceAfter = 2 * time.Second

type progressKey struct{}

// progress holds the activities of a command that have not ended, outermost first.
type progress struct {
	show func(activity string)

	mu      sync.Mutex
	running []*string
	shown   string
}

// WithProgress returns a context in which Announce calls show. That happens on another goroutine, one call at a time.
func WithProgress(ctx context.Context, show func(activity string)) context.Context {
	return context.WithValue(ctx, progressKey{}, &progress{show: show})
}

// Announce begins an activity, such as "restart nginx", whose text must hold no secret. Unless done is called within
// two seconds, the innermost activity at that time is shown. It does nothing in a context without WithProgress.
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
