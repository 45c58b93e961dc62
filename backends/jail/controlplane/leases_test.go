package controlplane

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/test/support/must"
)

func TestLeases(t *testing.T) {
	var l leases

	now := time.Now()

	expect := func(what, repository, node, want string) {
		t.Helper()

		if got := must.Get(l.acquire(repository, node, now)).Holder; got != want {
			t.Fatalf("%s: %s holds it, want %s", what, got, want)
		}
	}

	expect("a free lease", "shared", "one", "one")
	expect("a held lease", "shared", "two", "one")
	expect("another repository", "other", "two", "two")
	expect("a restarted holder", "shared", "one", "one")

	l.release("shared", "two")
	expect("released by another node", "shared", "two", "one")

	l.release("shared", "one")
	expect("released", "shared", "two", "two")

	now = now.Add(clusterapi.LeaseDuration - time.Second)
	expect("about to expire", "shared", "one", "two")

	now = now.Add(time.Second)
	expect("expired", "shared", "one", "one")

	for i := range maxLeasesPerNode {
		expect("within the limit", strconv.Itoa(i), "greedy", "greedy")
	}

	if _, err := l.acquire("more", "greedy", now); err == nil {
		t.Error("a node has exceeded its limit")
	}

	expect("beside a node at its limit", "more", "one", "one")
}

// nodeClient enrols a node, and returns the client that its agent would use.
func (f *fixture) nodeClient(name string) *clusterclient.Client {
	f.enrol(clusterapi.RoleNode, name)

	client := clusterclient.New(must.Get(clusterclient.Load(f.settings.StateDir+"/"+name)), "", time.Minute)
	f.Cleanup(client.Close)

	return client
}

func TestWithLease_endsTheWorkBeforeTheLease(t *testing.T) {
	node := start(t).nodeClient("one")
	expires := time.Now().Add(clusterapi.LeaseDuration)

	var deadline time.Time

	err := node.WithLease(t.Context(), "shared", func(ctx context.Context) error {
		deadline, _ = ctx.Deadline()

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if deadline.IsZero() || deadline.After(expires) {
		t.Errorf("the work may go on until %v, but the lease can expire at %v", deadline, expires)
	}
}

// The control plane keeps each name in memory.
func TestWithLease_refusesALongName(t *testing.T) {
	node := start(t).nodeClient("one")

	err := node.WithLease(t.Context(), strings.Repeat("x", 1024), func(context.Context) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "too large") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestWithLease_excludesOtherNodes(t *testing.T) {
	f := start(t)
	one := f.nodeClient("one")
	two := f.nodeClient("two")

	errCreated := errors.New("created")
	create := func(context.Context) error { return errCreated }

	err := one.WithLease(t.Context(), "shared", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()

		return two.WithLease(ctx, "shared", create)
	})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("while another node has the lease: %v", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	if err := two.WithLease(ctx, "shared", create); !errors.Is(err, errCreated) {
		t.Errorf("after the other node has failed: %v", err)
	}
}
