package nodeagent

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
	"github.com/tlspu/keel/core/host"
)

// A source provides NodeConfigs and the ConfigMaps and Secrets that they reference: a
// directory of files, or an API server. Its methods are called on the loop's goroutine
// and must not block for long.
type source interface {
	// changes returns what changed since the last call. eager includes files that may
	// still be growing, for a single pass. An error says why the source is unreadable;
	// earlier results stay valid. If ctx ends, changes returns soon and without a
	// result.
	changes(ctx context.Context, eager bool) (changes, error)
	// WatchData sets the titles of the ConfigMaps and Secrets that are referenced.
	WatchData(keys []string)
	// Data returns one of those, like nodeconfig.Inputs.Find.
	Data(key string) (*v1alpha1.Data, error)
	// collectFacts collects facts of the machine and of the source.
	collectFacts(ctx context.Context, files *host.View) (f facts.Facts, overruled []string, err error)
	// Incomplete returns why a missing name does not mean that the NodeConfig was
	// deleted, or nil if it does.
	Incomplete() error
	// Errors lists errors without a NodeConfig's name: unreadable files and invalid
	// documents.
	Errors() (unread, invalid []error)
}

// changes are the changes in a source.
type changes struct {
	Partial bool                 // a file is too new to be read; only soon after the start
	Updated []*nodeconfig.Config // new or changed, each with a name
	Deleted []string             // names
	Data    []string             // titles of ConfigMaps and Secrets for which get returns something new
	facts   bool                 // collectFacts returns something new
}

// reports stores the results of runs. Nothing depends on it: an error is logged, and
// the next run reports again.
type reports interface {
	// save writes the status of the NodeConfig with that UID, if it changed.
	save(ctx context.Context, name string, uid types.UID, s v1alpha1.NodeStatus)
	// err returns why statuses cannot be written at the moment.
	err() error
	// sweep removes the statuses of all NodeConfigs except those in byFile, which has
	// their names by nodeconfig.FileName.
	sweep(byFile map[string]string)
}
