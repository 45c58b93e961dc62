// Package source defines Source, the interface through which the node agent reads its desired state as a series of
// Changes. Package dir implements it for a directory, and package kube for a Kubernetes API server.
package source

import (
	"context"
	"errors"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/host"
)

// ErrNotSynced means that an object has not been loaded yet, so it is unknown whether it
// exists.
var ErrNotSynced = errors.New("not synced yet")

// Source provides NodeConfigs, the ConfigMaps and Secrets that they reference, and facts.
// Its methods are called from the agent's loop and must not block for long.
type Source interface {
	// Changes returns what changed since the previous call. After an error, earlier
	// results remain valid. The source logs its own errors.
	Changes(ctx context.Context) (Changes, error)
	// Notify returns a channel that signals pending changes, or nil if the source must be
	// polled.
	Notify() <-chan struct{}
	// WatchData sets which ConfigMaps and Secrets the source watches. keys must list all that are referenced, in the
	// form of v1alpha1.Data.Key.
	WatchData(keys []string)
	// Data returns a watched ConfigMap or Secret, or nil if it does not exist.
	Data(key string) (*v1alpha1.Data, error)
	// Facts collects the facts of the host and adds those that the source provides.
	Facts(ctx context.Context, files *host.View) (facts.Facts, error)
	// Incomplete returns an error while the source may hold NodeConfigs that Changes has not returned. While it returns
	// an error, a missing name does not imply a deletion.
	Incomplete() error
	// Errors returns the errors that cannot be attributed to a named NodeConfig.
	Errors() (unreadable, invalid []error)
}

// Changes is the difference between two reads of a Source.
type Changes struct {
	Partial bool                   // the initial sync is still in progress
	Updated []*nodeconfig.Document // added or modified NodeConfigs
	Deleted []string               // names of deleted NodeConfigs
	Data    []string               // keys of modified ConfigMaps and Secrets
	Facts   bool                   // the source has new facts
}
