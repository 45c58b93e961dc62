package linux

import (
	"context"
	"errors"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
)

// errJailStopped is the cause with which a session is cancelled when its jail stops.
var errJailStopped = errors.New("the jail was stopped or replaced meanwhile")

// sessions tracks the commands that run in a separate container of a jail, next to the jail's own command.
//
// While runc is creating such a container, the container appears neither in runc's state nor in the cgroups, so it
// could outlive the jail. Deleting it at that moment makes runc hang forever. Destroy therefore ends the sessions
// before it kills the containers.
type sessions struct {
	mu      sync.Mutex
	running map[*session]bool
	barred  map[string]int // the number of running Destroy calls, by jail
}

type session struct {
	jail   string
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

func newSessions() *sessions {
	return &sessions{running: map[*session]bool{}, barred: map[string]int{}}
}

// begin registers a session, which is a command that runs in an extra container of a jail. The session must stop when
// the returned context is done, and must call end when it has stopped. The error is ErrNotFound if the jail is being
// destroyed.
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

// bar prevents new commands from starting in extra containers of a jail, until lift is called.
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

// stop cancels the commands that run in extra containers of a jail, and waits until they have ended.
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
