package cli

import (
	"context"
	"errors"
	"time"
)

// A patience is a context with a timeout that progress starts anew. A rolling update can take any time in all.
type patience struct {
	context.Context // the parent

	expiry context.Context
	renew  func()
}

type patienceKey struct{}

func withPatience(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	expiry, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })

	renew := func() {
		timer.Reset(timeout)
		noteProgress(parent)
	}

	return &patience{Context: parent, expiry: expiry, renew: renew}, func() {
		timer.Stop()
		cancel(nil)
	}
}

func (p *patience) Done() <-chan struct{} { return p.expiry.Done() }

func (p *patience) Err() error {
	err := p.expiry.Err()
	if err != nil && errors.Is(context.Cause(p.expiry), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}

	return err
}

func (p *patience) Value(key any) any {
	if key == (patienceKey{}) {
		return p
	}

	return p.Context.Value(key)
}

// noteProgress renews every patience that ctx derives from.
func noteProgress(ctx context.Context) {
	if p, ok := ctx.Value(patienceKey{}).(*patience); ok {
		p.renew()
	}
}

// A milestone is how far a wait has got. Only a new best is progress, so a replica that keeps failing is none.
type milestone struct {
	best  int
	known bool
}

func (m *milestone) reach(ctx context.Context, steps int) {
	if m.known && steps > m.best {
		noteProgress(ctx)
	}

	m.best = max(m.best, steps)
	m.known = true
}
