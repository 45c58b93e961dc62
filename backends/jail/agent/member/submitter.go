package member

import (
	"context"
	"maps"
	"reflect"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// submitTimeout is how long the node waits for the Manager to accept a change to one jail, before
// it goes on to the next jail. It exceeds the Manager's own wait for a change to finish, so jails
// normally change in order.
const submitTimeout = 2 * time.Second

// A submitter asks the jail Manager to apply or delete jails on behalf of the control plane, and
// remembers the results. A slow change, such as one that waits for a registry, continues in the
// background so that it does not block the other jails.
type submitter struct {
	running sync.WaitGroup

	// All maps are keyed by jail name.
	applied  map[string]clusterapi.Assignment // accepted by the Manager
	pending  map[string]*submission           // not finished when this pass last looked
	late     map[string]*submission           // finished since the previous pass
	problems map[string]string                // the errors of this pass
	previous map[string]string                // the errors of the previous pass
}

// A submission is one attempt to apply or delete a jail.
type submission struct {
	assignment clusterapi.Assignment // the zero value for a deletion
	done       chan struct{}
	err        error // valid once done is closed
}

func (s *submission) finished() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

func newSubmitter() *submitter {
	return &submitter{applied: map[string]clusterapi.Assignment{}, pending: map[string]*submission{}}
}

// beginPass prepares a new round of applying the jails that are assigned to this node. It makes
// sure that jails whose assignment has changed are applied again, and collects the results of
// changes that have finished in the background.
func (s *submitter) beginPass(assigned map[string]clusterapi.Assignment) {
	maps.DeleteFunc(s.applied, func(name string, assignment clusterapi.Assignment) bool {
		return !reflect.DeepEqual(assignment, assigned[name])
	})

	s.previous = s.problems
	s.problems = map[string]string{}
	s.late = map[string]*submission{}

	for name, attempt := range s.pending {
		if attempt.finished() {
			s.late[name] = attempt
			delete(s.pending, name)
		}
	}
}

// endPass returns the errors of this round of changes, by jail name. A jail whose retry is still pending keeps its
// previous error until the retry has a result.
func (s *submitter) endPass() map[string]string {
	for name := range s.pending {
		if problem := s.previous[name]; problem != "" {
			s.problems[name] = problem
		}
	}

	return s.problems
}

// complete reports whether the Manager has accepted or rejected every change to a jail that was submitted to it.
func (s *submitter) complete() bool { return len(s.pending) == 0 }

// submit calls change, which applies or deletes the named jail, and reports whether it succeeded
// within submitTimeout. A slower change continues in the background, and a later submit with the
// same assignment picks up its result. Only one change runs for a jail at a time.
func (s *submitter) submit(ctx context.Context, name string, assignment clusterapi.Assignment, change func() error) bool {
	if s.pending[name] != nil {
		return false
	}

	attempt := s.late[name]
	if attempt == nil || !reflect.DeepEqual(attempt.assignment, assignment) {
		attempt = s.start(assignment, change)
		_ = wait.Signal(attempt.done).Wait(ctx, submitTimeout) // if ctx is done, the change ends too
	}

	if !attempt.finished() {
		s.pending[name] = attempt
		return false
	}

	if attempt.err != nil {
		s.problems[name] = report.OneLine(attempt.err)
	}

	return attempt.err == nil
}

func (s *submitter) start(assignment clusterapi.Assignment, change func() error) *submission {
	attempt := &submission{assignment: assignment, done: make(chan struct{})}

	s.running.Go(func() {
		defer close(attempt.done)

		attempt.err = change()
	})

	return attempt
}
