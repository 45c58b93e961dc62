package nodeagent

import (
	"context"
	"errors"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/metrics"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source/dir"
	kubesource "github.com/tlspu/keel/backends/kubernetes/nodeagent/source/kube"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status/file"
	kubestatus "github.com/tlspu/keel/backends/kubernetes/nodeagent/status/kube"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// A leftoverStore publishes orphaned objects: those that are still on the node although no NodeConfig declares them.
type leftoverStore interface {
	SetOrphaned(name string, objects v1alpha1.ObjectList)
	SetOrphanedByDeletion(byName map[string]v1alpha1.ObjectList)
}

// backend bundles everything that differs between --source=dir and --source=kubernetes.
type backend struct {
	source source.Source
	store  status.Store
	event  eventFunc
	spread spreadFunc
	// awaitsController reports whether a controller has yet to read the latest version of a NodeConfig.
	awaitsController func(name string) bool
	// coordinator and checker are nil with --source=dir and in a dry run; see update.Manager.
	coordinator update.Coordinator
	checker     update.NodeChecker
	// leftovers is nil in the same cases.
	leftovers leftoverStore
	// snapshot is set if the first read of the source is complete and final, as with --source=dir --once. It is not
	// set for an API server, where a file that looks unmanaged may belong to a NodeConfig that is about to be created.
	snapshot bool
	// updateMetrics exports the health of the source after each sync.
	updateMetrics func(*catalog)
	close         func(context.Context) error
}

// openBackend opens the backend that the settings select. In a dry run, the backend writes no statuses and no Events.
func openBackend(ctx context.Context, env plugin.Env, s settings, m *metrics.Metrics) (*backend, error) {
	b := &backend{
		store:  status.Discard{},
		event:  func(string, types.UID, string, string, string) {},
		spread: noSpread,
		close:  func(context.Context) error { return nil },

		awaitsController: func(string) bool { return false },
	}

	if s.Source == sourceDir {
		return b, b.openDir(ctx, env, s, m)
	}

	return b, b.openKube(ctx, env, s, m)
}

func (b *backend) openDir(ctx context.Context, env plugin.Env, s settings, m *metrics.Metrics) (err error) {
	b.snapshot = s.Once

	b.source, err = dir.Open(ctx, env, dir.Options{Dir: s.ConfigDir, FactsFile: s.Facts, Eager: s.Once})
	if err != nil {
		return err
	}

	var missing map[string]bool // NodeConfigs that have a stored status but no document
	if !s.DryRun {
		store, err := file.Open(s.StateDir, s.ConfigDir, env.Log)
		if err != nil {
			return err
		}

		b.store = store
		b.close = store.Close
		missing = store.Names()
	}

	b.updateMetrics = func(c *catalog) {
		unreadable, invalid := b.source.Errors()
		if c.sourceErr != nil {
			unreadable = append(unreadable, c.sourceErr)
		}

		m.SourceErrors(len(unreadable) + len(invalid))

		// A missing NodeConfig may be in an unreadable file. Export it as failed, so that
		// its alert keeps firing across a restart of the agent.
		for name := range missing {
			_, found := c.entries[name]
			switch {
			case found:
				delete(missing, name)
			case c.incomplete() == nil:
				delete(missing, name)
				m.Forget(name)
			case c.ready():
				m.Missing(name)
			}
		}
	}

	return nil
}

// openKube sets up the backend for --source=kubernetes, and starts its watches and writers. It does not wait for the
// API server: the log and the readiness probe show whether the server is reachable.
func (b *backend) openKube(ctx context.Context, env plugin.Env, s settings, m *metrics.Metrics) error {
	client, err := kubesource.Connect(s.Kubeconfig, s.NodeName, "keel-node-agent", env.Log)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	if err := client.CheckNode(s.NodeName); err != nil {
		return report.Invalid(err)
	}

	namespaces := s.SourceNamespaces
	if len(namespaces) == 0 && client.Namespace != "" {
		namespaces = []string{client.Namespace}
	}

	cache := kubesource.NewCache(kubesource.Options{
		Client:     client,
		Node:       s.NodeName,
		Namespaces: namespaces,
		Log:        env.Log,
	})

	events := kubestatus.NewEvents(client, s.NodeName, func(o kubeclient.Outcome) {
		m.CountWrite(metrics.Event, metrics.Outcome(o))
	})

	store := kubestatus.NewStore(kubestatus.Options{
		Client:  client,
		Node:    s.NodeName,
		Log:     env.Log,
		Mode:    kubestatus.Mode(s.Status),
		Cache:   cache,
		Event:   events.Event,
		OnSlot:  cache.Wake,
		OnWrite: func(o kubeclient.Outcome) { m.CountWrite(metrics.Status, metrics.Outcome(o)) },
	})

	b.source = kubesource.NewSource(cache, env.Handlers)

	b.spread = spreadByNode(s.NodeName, func(name string) time.Duration {
		if cache.NodeUnready() {
			return 0 // do not delay a change that may repair this node
		}

		if metadata, _ := cache.Metadata(name); metadata.Counts != nil {
			return time.Duration(metadata.Counts.Matched) * spreadPerNode
		}

		return maxSpread
	})

	b.awaitsController = func(name string) bool {
		metadata, exists := cache.Metadata(name)
		return exists && !metadata.IsSummarized()
	}

	b.updateMetrics = func(c *catalog) { m.Reachable(c.sourceErr == nil && store.Err() == nil) }

	ctx, stop := context.WithCancel(context.WithoutCancel(ctx)) // outlives a signal, for the final flush
	cache.Start(ctx)

	var writers sync.WaitGroup
	if !s.DryRun {
		b.store = store
		b.event = events.Event
		b.coordinator = store
		b.leftovers = store
		b.checker = healthcheck.NewChecker(env, client, store, s.NodeName)
		m.Withheld(store.Withheld)
		writers.Go(func() { store.Run(ctx) })
		writers.Go(func() { events.Run(ctx) })
	}

	b.close = func(ctx context.Context) error {
		err := errors.Join(store.Flush(ctx), events.Flush(ctx))
		stop()
		writers.Wait()
		cache.Wait()

		if err != nil && !s.Once {
			env.Log.Warn("exiting with unsent results; they will be reported after the next start",
				"err", report.OneLine(err),
			)

			return nil
		}

		return err
	}

	return nil
}
