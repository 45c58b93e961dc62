package freebsd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// A charged runner counts commands, each of which takes at least 5 ms.
type charged struct {
	*fakeHost
	n atomic.Int64
}

func (c *charged) Run(ctx context.Context, cmd command.Cmd) ([]byte, error) {
	c.n.Add(1)
	<-time.After(5 * time.Millisecond)
	return c.fakeHost.Run(ctx, cmd)
}

// BenchmarkManager_apply measures the time from a new document to a running jail, while the
// Manager also reconciles the earlier jails. Run it with -benchtime 100x.
func BenchmarkManager_apply(b *testing.B) {
	h := newFakeHost(b)
	run := &charged{fakeHost: h}
	o := h.options()
	o.Run = run
	store, err := host.OpenTree(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = store.Close() }()
	k, err := manager.NewManager(b.Context(), manager.Options{
		Driver: New(o), Store: manager.NewStore(store), Pool: "zroot", Node: "a", Now: time.Now, Done: func(drift.Result) {},
	})
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(b.Context())
	ended := make(chan error, 1)
	go func() { ended <- k.Run(ctx) }()
	var took []time.Duration
	for b.Loop() {
		n := len(took)
		name := fmt.Sprintf("j%d", n)
		began := time.Now()
		res, err := k.Apply(ctx, &apijail.Jail{APIVersion: apijail.APIVersion, Kind: apijail.Kind, Metadata: apijail.Metadata{Name: name}, Spec: apijail.Spec{
			Image: "base/x", Command: []string{"/bin/sleep", "1000"}, RestartPolicy: apijail.Always,
			Network:   apijail.Network{VNET: new(true), Bridge: "keel0", Address: fmt.Sprintf("10.0.60.%d/24", n+2)},
			Resources: apijail.Resources{CPU: "2", Memory: "1G"},
			Volumes:   []apijail.Volume{{Name: name + "-data", MountPath: "/var/db", Size: "1M"}},
		}}, false)
		if err != nil || res.Err != nil {
			b.Fatal(err, res.Err)
		}
		took = append(took, time.Since(began))
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		b.Error(err)
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Milliseconds()), "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Milliseconds()), "p99-ms")
	b.ReportMetric(float64(run.n.Load())/float64(len(took)), "commands/op")
}
