package kube

import (
	"context"
	"fmt"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// Source provides the NodeConfigs in a Cache to the agent.
type Source struct {
	*Cache

	handlers  *plugin.Registry[handler.Handler]
	lastFacts int // FactsVersion at the previous call to Changes
}

var _ source.Source = (*Source)(nil)

// NewSource returns a Source that validates NodeConfigs against handlers.
func NewSource(c *Cache, handlers *plugin.Registry[handler.Handler]) *Source {
	return &Source{Cache: c, handlers: handlers}
}

// Changes returns what the watches have received. It also returns an error until the
// initial list is complete, and while a watch is failing.
func (s *Source) Changes(ctx context.Context) (source.Changes, error) {
	updated, deleted, synced := s.Drain()
	version := s.FactsVersion()
	changes := source.Changes{Deleted: deleted, Data: s.DrainData(), Facts: version != s.lastFacts}
	s.lastFacts = version

	for _, nc := range updated {
		if ctx.Err() != nil {
			return source.Changes{}, ctx.Err()
		}

		changes.Updated = append(changes.Updated, s.document(nc))
	}

	err := s.Err()
	if !synced && err == nil {
		err = fmt.Errorf("NodeConfigs %w", source.ErrNotSynced)
	}

	return changes, err
}

func (s *Source) document(nc NodeConfig) *nodeconfig.Document {
	c := nodeconfig.New(nc.Name, nc.Document, s.handlers)
	c.UID = nc.UID

	if len(c.Ignored) > 0 {
		nodeconfig.Warn(s.log, "API server", nc.Document, s.handlers) // may explain why c is invalid
	}

	c.Pack()
	return c
}

// Facts combines the facts of the host with those of its Node and the cluster.
func (s *Source) Facts(_ context.Context, files *host.View) (facts.Facts, error) {
	f := facts.FromHost(files)
	err := s.SetFacts(&f)
	return f, err
}

// Incomplete returns nil. Unlike an unreadable file, an invalid API object cannot hide other NodeConfigs.
func (*Source) Incomplete() error { return nil }

// Errors returns nothing, because every API object has a name.
func (*Source) Errors() (unreadable, invalid []error) { return nil, nil }
