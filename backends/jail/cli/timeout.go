package cli

import (
	"context"
	"errors"
	"time"
)

// A progressTimeout is a context with a timeout that progress starts anew. A rolling update can take any time in all.
type progressTimeout struct {
	context.Context // the parent

	expiry context.Context
	renew  func()
}

type progressTimeoutKey struct{}

func withProgressTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	expiry, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })

	renew := func() {
		timer.Reset(timeout)
		noteProgress(parent)
	}

	return &progressTimeout{Context: parent, expiry: expiry, renew: renew}, func() {
		timer.Stop()
		cancel(nil)
	}
}

func (p *progressTimeout) Done() <-chan struct{} { return p.expiry.Done() }

func (p *progressTimeout) Err() error {
	err := p.expiry.Err()
	if err != nil && errors.Is(context.Cause(p.expiry), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}

	return err
}

func (p *progressTimeout) Value(key any) any {
	if key == (progressTimeoutKey{}) {
		return p
	}

	return p.Context.Value(key)
}

// noteProgress renews every progressTimeout that ctx derives from.
func noteProgress(ctx context.Context) {
	if p, ok := ctx.Value(progressTimeoutKey{}).(*progressTimeout); ok {
		p.renew()
	}
}

// A highWaterMark is how far a wait has got. Only a new best is progress, so a replica that keeps failing is none.
type highWaterMark struct {
	best  int
	known bool
}

func (m *highWaterMark) reach(ctx context.Context, steps int) {
	if m.known && steps > m.best {
		noteProgress(ctx)
	}

	m.best = max(m.best, steps)
	m.known = true
}
