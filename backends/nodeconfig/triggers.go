package nodeconfig

import (
	"context"
	"fmt"
	"io/fs"
	"path"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// triggerDir holds the triggers of all NodeConfigs, below the host's root.
const triggerDir = "/var/lib/keel/triggers"

// triggers is the durable list of a NodeConfig's resources that must run because a resource
// that they watch has changed. It is written before the change, so a crash cannot lose a run.
type triggers struct {
	tree *host.Tree
	path string
}

func newTriggers(tree *host.Tree, nodeConfig string) triggers {
	return triggers{tree, path.Join(triggerDir, FileName(nodeConfig))}
}

// triggerRecord is the content of a file in triggerDir.
type triggerRecord struct {
	Resources []string `json:"resources"`
}

func triggerFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

func (t triggers) load() ([]string, error) {
	var record triggerRecord

	err := triggerFormat().Load(t.tree, t.path, &record)
	switch {
	case err == nil, statefile.IsMissing(err):
		return record.Resources, nil
	case statefile.IsCorrupt(err):
		return nil, fmt.Errorf("read pending commands: %w: run the onChange commands manually, then remove %s",
			err, t.path)
	default:
		return nil, fmt.Errorf("read pending commands: %w", err)
	}
}

func (t triggers) save(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return triggerFormat().Remove(t.tree.Own(), t.path)
	}

	attr := host.Attr{Mode: new(fs.FileMode(0o644)), Parents: 0o755} // keel diff needs no root

	return triggerFormat().Save(ctx, t.tree.Own(), t.path, triggerRecord{Resources: names}, attr)
}
