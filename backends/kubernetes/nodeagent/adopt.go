package nodeagent

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/restart"
)

// adopt finds journals that no run of a NodeConfig will complete, and schedules their
// restarts. Before the agent is ready, or while referenced data is unknown, it adopts
// only restarts that are required whatever the NodeConfig says now.
func (a *agent) adopt(ctx context.Context) {
	if a.unreached != nil {
		return
	}
	files, err := a.machine.Tree.List(nodeconfig.JournalDir)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			a.env.Log.Error("cannot list the restart records; those of NodeConfigs that are gone stay pending", "err", err)
		}
		return
	}
	var owners map[string]string
	if len(files) > 0 {
		owners = a.byFile()
	}
	for _, file := range files {
		name, ok := strings.CutSuffix(file, nodeconfig.Suffix)
		if !ok {
			continue
		}
		id, owner := nodeconfig.OrphanPrefix+name, owners[file]
		e := a.entries[owner]
		switch {
		case e != nil && a.managed(owner, e):
			if a.entries[id] != nil {
				a.settle(id) // the NodeConfig has taken over again
			}
		case a.entries[id] != nil, (!a.began || e != nil && e.unread()) && !a.certain(ctx, file):
		default:
			a.env.Log.Info("restarts of a NodeConfig that is not managed are pending", "target", name)
			left := &entry{}
			a.entries[id] = left
			a.loop.Schedule.Put(drift.Item{
				ID: id, Rank: leftoverRank, Interval: a.settings.DefaultInterval, Target: func() drift.Target { return a.target(id, left) },
			}, a.env.Now(), 0)
		}
	}
}

// byFile returns the names of all NodeConfigs by nodeconfig.FileName.
func (a *agent) byFile() map[string]string {
	names := make(map[string]string, len(a.entries))
	for id := range a.entries {
		names[nodeconfig.FileName(id)] = id
	}
	return names
}

// settle drops restarts that are no longer pending, or whose NodeConfig exists again.
func (a *agent) settle(id string) {
	delete(a.entries, id)
	a.loop.Schedule.Remove(id)
	a.metrics.Forget(id)
}

// certain reports whether a journal's restarts are required whatever the NodeConfig
// says now: the change was made.
func (a *agent) certain(ctx context.Context, file string) bool {
	rec, open, err := a.machine.Journal(file).Load(ctx)
	return err == nil && open && rec.Phase == restart.Restarting
}
