package volume

import (
	"cmp"
	"context"
	"sync"

	"github.com/tlspu/keel/backends/jail/filework"
	"github.com/tlspu/keel/backends/jail/volumefs"
)

// backupParents spares restic from reading the files that have not changed since a volume's last backup. It is
// only kept in memory, and is safe for concurrent use.
type backupParents struct {
	options *Options

	mu       sync.Mutex
	byVolume map[string]backupParent
}

// A backupParent is the last backup of a volume.
type backupParent struct {
	id         string
	repository string // see restic.Config.Fingerprint
	index      *volumefs.Index
}

// beginIndexes is called before the snapshot of a backup. The result is by volume, and may contain nil.
func (p *backupParents) beginIndexes(ctx context.Context, plans []backupPlan) map[string]*volumefs.Index {
	indexes := map[string]*volumefs.Index{}
	datasets := p.options.Driver.Datasets

	all, err := datasets.List(ctx)
	if err != nil {
		return indexes
	}

	for _, plan := range plans {
		name := Dataset(p.options.Pool, plan.Volume)
		if all[name].Unknown != "" {
			continue
		}

		dir := cmp.Or(all[name].HostPath, datasets.Path(name))
		indexes[plan.Volume] = filework.BeginIndex(ctx, dir, p.get(plan.Volume).index)
	}

	return indexes
}

// take returns the ID of the backup that restic can compare the snapshot of an index with, or "". That is then
// forgotten, because it may be the cause if the backup fails.
func (p *backupParents) take(volume, repository string, index *volumefs.Index) string {
	parent := p.forget(volume)

	if parent.repository != repository || !parent.index.RevealsChanges(index) {
		return ""
	}

	return parent.id
}

func (p *backupParents) get(volume string) backupParent {
	p.mu.Lock()
	defer p.mu.Unlock()

	return p.byVolume[volume]
}

func (p *backupParents) put(volume string, parent backupParent) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.byVolume[volume] = parent
}

// forget returns what it has removed, or the zero value.
func (p *backupParents) forget(volume string) backupParent {
	p.mu.Lock()
	defer p.mu.Unlock()

	parent := p.byVolume[volume]
	delete(p.byVolume, volume)

	return parent
}
