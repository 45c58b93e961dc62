package nodeconfig

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path"

	"github.com/tlspu/keel/core/host"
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

func (t triggers) load() (names []string, err error) {
	data, err := t.tree.Read(t.path, 1<<20)
	if host.IsMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read pending commands: %w", err)
	}

	if err := json.Unmarshal(data, &names); err != nil {
		return nil, fmt.Errorf("read pending commands: %w: run the onChange commands manually, then remove %s",
			err, t.path)
	}

	return names, nil
}

func (t triggers) save(ctx context.Context, names []string) error {
	if len(names) == 0 {
		_, err := t.tree.Own().Remove(t.path)
		return err
	}

	data, err := json.Marshal(names)
	if err == nil {
		_, err = t.tree.Own().Put(ctx, t.path, bytes.NewReader(data), host.Attr{Fresh: 0o644, Parents: 0o755})
	}

	return err
}
