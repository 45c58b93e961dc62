package controller

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// stored is the Lease of a fake API server.
type stored struct {
	mu      sync.Mutex
	lease   *coordinationv1.Lease
	version int
}

// A link is the connection of one candidate to the Lease.
type link struct {
	*stored
	mu   sync.Mutex
	fail string // "refuse", "hang", "lose": the answer of a write is lost
}

func (l *link) set(fail string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail = fail
}

var errLink = errors.New("no connection")

func (l *link) fails(ctx context.Context, how string) bool {
	l.mu.Lock()
	fail := l.fail
	l.mu.Unlock()
	if fail == "hang" {
		<-ctx.Done()
	}
	return fail == "hang" || fail == how
}

func (l *link) read(ctx context.Context) (*coordinationv1.Lease, error) {
	if l.fails(ctx, "refuse") {
		return nil, errLink
	}
	l.stored.mu.Lock()
	defer l.stored.mu.Unlock()
	return l.lease.DeepCopy(), nil
}

func (l *link) write(ctx context.Context, n *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	if l.fails(ctx, "refuse") {
		return nil, errLink
	}
	l.stored.mu.Lock()
	defer l.stored.mu.Unlock()
	known := ""
	if l.lease != nil {
		known = l.lease.ResourceVersion
	}
	if n.ResourceVersion != known {
		return nil, errors.New("conflict")
	}
	l.version++
	l.lease = n.DeepCopy()
	l.lease.ResourceVersion = strconv.Itoa(l.version)
	if l.fails(ctx, "lose") {
		return nil, errLink
	}
	return l.lease.DeepCopy(), nil
}

// A candidate runs an election, and counts how often it became the leader.
type candidate struct {
	link
	election election
	stop     func()
	terms    int
	leads    bool
}

// race runs candidates whose clocks differ, and fails if two lead or may write at any time.
type race struct {
	t          *testing.T
	candidates []*candidate
}

func newRace(t *testing.T, skews ...time.Duration) *race {
	r := &race{t: t}
	s := new(stored)
	var running sync.WaitGroup
	for i, skew := range skews {
		c := &candidate{link: link{stored: s}}
		c.election = election{
			leases: &c.link, identity: strconv.Itoa(i), log: slog.New(slog.DiscardHandler),
			now: func() time.Time { return time.Now().Add(skew) }, waits: func() {},
		}
		ctx, stop := context.WithCancel(t.Context())
		c.stop = stop
		r.candidates = append(r.candidates, c)
		running.Go(func() {
			c.election.run(ctx, func(ctx context.Context) {
				c.leads = true
				c.terms++
				<-ctx.Done()
				c.leads = false
			})
		})
		r.after(time.Second)
	}
	t.Cleanup(func() {
		for _, c := range r.candidates {
			c.stop()
		}
		running.Wait()
	})
	return r
}

// after lets time pass and returns who leads then; -1: nobody.
func (r *race) after(d time.Duration) (leader int) {
	r.t.Helper()
	for range d / (100 * time.Millisecond) {
		kubeclient.Sleep(r.t.Context(), 100*time.Millisecond) // in virtual time
		synctest.Wait()
		leaders, writers := 0, 0
		leader = -1
		for i, c := range r.candidates {
			if c.leads {
				leaders++
				leader = i
			}
			if _, cancel, err := c.election.guard(r.t.Context()); err == nil {
				cancel()
				writers++
			}
		}
		if leaders > 1 || writers > 1 {
			r.t.Fatalf("%d lead, %d may write", leaders, writers)
		}
	}
	return leader
}

func TestElection(t *testing.T) {
	for _, tt := range []struct {
		name string
		skew time.Duration // of the second candidate
		do   func(r *race)
		// within is how soon somebody leads again; the leader is want. Before quiet nobody
		// but the first may lead.
		quiet, within time.Duration
		want          int
		terms         int // of the first
	}{
		{name: "the first stays", do: func(*race) {}, within: time.Hour, want: 0, terms: 1},
		{name: "clocks differ by an hour", skew: time.Hour, do: func(*race) {}, within: time.Hour, want: 0, terms: 1},
		{name: "a late clock", skew: -time.Hour, do: func(*race) {}, within: time.Hour, want: 0, terms: 1},
		{name: "the leader ends", do: func(r *race) { r.candidates[0].stop() }, within: 3 * time.Second, want: 1, terms: 1},
		{name: "the leader is cut off", do: func(r *race) { r.candidates[0].set("refuse") }, quiet: 12 * time.Second, within: 20 * time.Second, want: 1, terms: 1},
		{name: "the leader's requests hang", skew: time.Hour, do: func(r *race) { r.candidates[0].set("hang") }, quiet: 12 * time.Second, within: 20 * time.Second, want: 1, terms: 1},
		{name: "the other is cut off", do: func(r *race) { r.candidates[1].set("hang") }, within: time.Minute, want: 0, terms: 1},
		{name: "answers are lost", do: func(r *race) {
			r.candidates[0].set("lose")
			r.after(7 * time.Second)
			r.candidates[0].set("")
		}, within: time.Minute, want: 0, terms: 1},
		{name: "the server is away for a moment", do: func(r *race) {
			for _, c := range r.candidates {
				c.set("refuse")
			}
			r.after(7 * time.Second)
			for _, c := range r.candidates {
				c.set("")
			}
		}, within: time.Minute, want: 0, terms: 1},
		{name: "the Lease is deleted", do: func(r *race) {
			s := r.candidates[0].stored
			s.mu.Lock()
			defer s.mu.Unlock()
			s.lease = nil
			r.candidates[1].set("refuse")
		}, within: 5 * time.Second, want: 0, terms: 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRace(t, 0, tt.skew)
				if leader := r.after(time.Minute); leader != 0 {
					t.Fatalf("%d leads", leader)
				}
				tt.do(r)
				if leader := r.after(tt.quiet); tt.quiet > 0 && leader == 1 {
					t.Errorf("the other leads after %s already", tt.quiet)
				}
				if leader := r.after(tt.within - tt.quiet); leader != tt.want {
					t.Errorf("after %s %d leads, want %d", tt.within, leader, tt.want)
				}
				if terms := r.candidates[0].terms; terms != tt.terms {
					t.Errorf("the first led %d times, want %d", terms, tt.terms)
				}
			})
		})
	}
}

// After an outage for everybody exactly one leads again.
func TestElection_afterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRace(t, 0, time.Minute, -time.Minute)
		for _, c := range r.candidates {
			c.set("hang")
		}
		if leader := r.after(11 * time.Second); leader != -1 {
			t.Errorf("%d leads without a server", leader)
		}
		for _, c := range r.candidates {
			c.set("")
		}
		if leader := r.after(25 * time.Second); leader == -1 {
			t.Error("nobody leads")
		}
	})
}

// A process that was paused finds out before it writes, although its context has not ended.
func TestElection_pausedProcess(t *testing.T) {
	now := time.Now()
	e := election{now: func() time.Time { return now }, renewed: now}
	ctx, cancel, err := e.guard(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer cancel()
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > renewTime {
		t.Errorf("a write may last until %v", deadline)
	}
	for _, later := range []time.Time{now.Add(renewTime), now.Round(0).Add(renewTime)} {
		e.now = func() time.Time { return later }
		if _, _, err := e.guard(t.Context()); !errors.Is(err, errNotLeading) {
			t.Errorf("a write after a pause: %v", err)
		}
	}
}
