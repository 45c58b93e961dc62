package linux

import (
	"context"
	"errors"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
)

// errJailStopped is why a session was cut short.
var errJailStopped = errors.New("the jail was stopped or replaced meanwhile")

// sessions keeps track of the commands that run in a container of their own, beside the jail's command.
//
// While runc creates such a container, neither its state nor its cgroup shows it. It could outlast the
// jail, and removing it at that moment makes runc hang for good. So Destroy ends the sessions first.
type sessions struct {
	mu      sync.Mutex
	running map[*session]bool
	barred  map[string]int // the number of calls of Destroy for each jail
}

type session struct {
	jail   string
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

func newSessions() *sessions {
	return &sessions{running: map[*session]bool{}, barred: map[string]int{}}
}

// begin registers a session, which must stop when its context is done, and then call end.
// ErrNotFound: the jail is being destroyed.
func (s *sessions) begin(ctx context.Context, jail string) (_ context.Context, end func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.barred[jail] > 0 {
		return nil, nil, driver.ErrNotFound
	}

	ctx, cancel := context.WithCancelCause(ctx)
	begun := &session{jail: jail, cancel: cancel, ended: make(chan struct{})}
	s.running[begun] = true

	return ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		delete(s.running, begun)
		cancel(nil)
		close(begun.ended)
	}, nil
}

// bar refuses new sessions in a jail until lift is called.
func (s *sessions) bar(jail string) (lift func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.barred[jail]++

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		s.barred[jail]--
		if s.barred[jail] == 0 {
			delete(s.barred, jail)
		}
	}
}

// stop cancels the sessions of a jail, and waits until they have ended.
func (s *sessions) stop(ctx context.Context, jail string) (err error) {
	defer wrap(&err, "wait for", "the sessions to end")

	for _, cancelled := range s.cancel(jail) {
		select {
		case <-cancelled.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	return nil
}

func (s *sessions) cancel(jail string) (cancelled []*session) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for running := range s.running {
		if running.jail == jail {
			running.cancel(errJailStopped)
			cancelled = append(cancelled, running)
		}
	}

	return cancelled
}
