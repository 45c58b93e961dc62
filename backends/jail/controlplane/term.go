package controlplane

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
)

// A term is one period of leadership. It serialises access to the scheduler and commits its
// writes in groups. A failed commit ends the term, and the next one reloads the store.
type term struct {
	ctx    context.Context
	cancel context.CancelCauseFunc

	mu      sync.Mutex
	cluster *scheduler.Cluster
	wake    chan struct{} // requests a pass before the next tick

	commitMu sync.Mutex // acquired before mu
	commit   store.Commit
	records  map[string][]byte // as stored
	durable  atomic.Uint64     // the last committed revision
}

// peek calls f, which may see state that is not durable yet, and returns the revision after it.
func (t *term) peek(f func(*scheduler.Cluster)) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(t.cluster)
	return t.cluster.Revision()
}

// do calls f and waits until everything that it saw or changed is durable.
func (t *term) do(f func(*scheduler.Cluster) error) (err error) {
	revision := t.peek(func(c *scheduler.Cluster) { err = f(c) })
	if revision > t.durable.Load() {
		select {
		case t.wake <- struct{}{}:
		default:
		}
	}
	return cmp.Or(t.flush(revision), err)
}

// reconcile runs one scheduling pass, and publishes the result to nodes once it is durable.
func (t *term) reconcile(elapsed time.Duration) {
	var publish func()
	revision := t.peek(func(c *scheduler.Cluster) {
		c.Tick(elapsed)
		publish = c.Stage()
	})
	if t.flush(revision) == nil { // a failure cancels t.ctx
		publish()
	}
}

func (t *term) flush(revision uint64) error {
	if t.durable.Load() >= revision {
		return nil
	}
	t.commitMu.Lock()
	defer t.commitMu.Unlock()
	if t.durable.Load() >= revision {
		return nil
	}
	var writes []store.Write
	revision = t.peek(func(c *scheduler.Cluster) { writes = c.TakeWrites() })
	err := context.Cause(t.ctx)
	if err == nil {
		err = t.commit(t.ctx, writes)
	}
	if err != nil {
		t.cancel(err)
		return scheduler.Errorf(http.StatusServiceUnavailable, "%v: the change may not have been stored", err)
	}
	for _, w := range writes {
		if t.records[w.Key] = w.Value; w.Value == nil {
			delete(t.records, w.Key)
		}
	}
	t.durable.Store(revision)
	return nil
}
