package nodeconfig

import (
	"context"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// triggerDir holds the triggers of all NodeConfigs, below the host's root.
const triggerDir = "/var/lib/keel/triggers"

// triggers is the on-disk list of resources that still have to run because a watched resource has changed. Each
// NodeConfig has its own list. The list is written before the change, so a crash cannot lose a run.
type triggers struct {
	tree      *host.Tree
	path      string
	resources []*resource
}

func newTriggers(tree *host.Tree, nodeConfig string, resources []*resource) triggers {
	return triggers{tree, path.Join(triggerDir, FileName(nodeConfig)), resources}
}

// pending returns the names of the resources, such as onChange commands, that have yet to run
// because a resource that they watch has changed. If a stored name is no longer valid, perhaps
// after a rename, pending plays safe and returns all resources that watch others.
func (t triggers) pending() ([]string, error) {
	var record triggerRecord

	switch err := triggerFormat().Load(t.tree, t.path, &record); {
	case statefile.IsCorrupt(err):
		return nil, fmt.Errorf("read pending commands: %w: run the onChange commands manually, then remove %s",
			err, t.path)
	case err != nil && !statefile.IsMissing(err):
		return nil, fmt.Errorf("read pending commands: %w", err)
	}

	var followers []string

	for _, r := range t.resources {
		if !r.isSkipped && len(r.described.Watches) > 0 {
			followers = append(followers, r.name)
		}
	}

	isGone := func(name string) bool { return !slices.Contains(followers, name) }
	if slices.ContainsFunc(record.Resources, isGone) {
		return followers, nil
	}

	return record.Resources, nil
}

// followers returns the names of the resources that watch the named one.
func (t triggers) followers(watched string) (names []string) {
	for _, r := range t.resources {
		if !r.isSkipped && slices.Contains(r.described.Watches, baseName(watched)) {
			names = append(names, r.name)
		}
	}

	return names
}

// fire marks the resources that watch the named resource as pending.
func (t triggers) fire(ctx context.Context, watched string) error {
	followers := t.followers(watched)
	if len(followers) == 0 {
		return nil
	}

	pending, err := t.pending()
	if err != nil {
		return err
	}

	return t.save(ctx, union(pending, followers))
}

// settle updates the stored list of onChange commands that have yet to run, after the named
// resource was applied with the given result. Starting from pending, it adds the commands that
// watch the resource if it changed, and removes the resource itself if it succeeded.
func (t triggers) settle(ctx context.Context, name string, pending []string, result drift.Result) error {
	followers := t.followers(name)

	mayHaveFired := len(followers) > 0 && len(result.Steps) > 0
	if !mayHaveFired && !slices.Contains(pending, name) {
		return nil
	}

	if result.Changed {
		pending = union(pending, followers)
	}
	if result.Err == nil {
		pending = slices.DeleteFunc(pending, func(other string) bool { return other == name })
	}

	return t.save(ctx, pending)
}

func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// triggerRecord is the content of a file in triggerDir.
type triggerRecord struct {
	Resources []string `json:"resources"`
}

func triggerFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

func (t triggers) save(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return triggerFormat().Remove(t.tree.Own(), t.path)
	}

	attr := host.Attr{Mode: new(fs.FileMode(0o644)), Parents: 0o755} // keel diff needs no root

	return triggerFormat().Save(ctx, t.tree.Own(), t.path, triggerRecord{Resources: names}, attr)
}
