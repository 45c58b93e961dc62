package controlplane

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/wait"
)

// A term is one period of leadership. It serialises access to the cluster, and commits the cluster's writes in batches.
// A failed commit ends the term, and the next term reloads the store.
type term struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	log    *slog.Logger

	mu      sync.Mutex
	cluster *cluster.Cluster
	wake    wait.Signal // requests a scheduling pass before the next tick

	backups      *backup.Schedule // nil if no repository is configured
	leases       leases
	applications application.Locks

	commitMu sync.Mutex // must be acquired before mu
	commit   store.Commit
	records  map[string][]byte // a copy of the committed records, for backups
	durable  atomic.Uint64     // the last committed revision
}

// peek calls f with the cluster's state locked, without waiting for pending changes to be committed
// to the store. It returns the sequence number of the last change, which [term.flush] can wait for.
func (t *term) peek(f func(*cluster.Cluster)) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()

	f(t.cluster)

	return t.cluster.Journal().Revision()
}

// do calls f with the cluster locked, and waits until everything that f saw or changed is durable.
func (t *term) do(f func(*cluster.Cluster) error) error {
	var result error
	revision := t.peek(func(c *cluster.Cluster) { result = f(c) })
	if revision > t.durable.Load() {
		t.wake.Notify()
	}

	if err := t.flush(revision); err != nil {
		return err
	}

	return result
}

// reconcile runs one scheduling pass, and publishes the result to nodes once it is durable.
func (t *term) reconcile(elapsed time.Duration) {
	var publish func()
	revision := t.peek(func(c *cluster.Cluster) {
		c.Tick(elapsed)
		publish = c.Stage()
	})

	if t.flush(revision) == nil { // a failure cancels t.ctx
		publish()
	}
}

// flush returns once the write with the given number (revision) is durable. It commits all queued writes, including
// those of other goroutines, so concurrent requests share one commit. A failed commit ends the term.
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
	var events []clusterapi.Event

	revision = t.peek(func(c *cluster.Cluster) {
		writes = c.Journal().TakeWrites()
		events = c.Events().TakeUnlogged()
	})

	err := context.Cause(t.ctx)
	if err == nil {
		err = t.commit(t.ctx, writes)
	}

	if err != nil {
		t.cancel(err)
		return jailapi.Unavailable.Errorf("%v: the change may not have been stored", err)
	}

	for _, write := range writes {
		if write.Value == nil {
			delete(t.records, write.Key)
		} else {
			t.records[write.Key] = write.Value
		}
	}

	t.durable.Store(revision)

	for _, event := range events {
		t.log.Info("event", "object", event.Object, "reason", event.Reason, "message", event.Message)
	}

	return nil
}
