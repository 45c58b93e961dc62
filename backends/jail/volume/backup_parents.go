package volume

import (
	"sync"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// backupParents spares restic from reading the files that have not changed since a volume's last backup. It is
// only kept in memory, and is safe for concurrent use.
type backupParents struct {
	mu       sync.Mutex
	byVolume map[string]backupParent
}

// A backupParent is the last backup of a volume.
type backupParent struct {
	id         string
	repository string // see restic.Config.Fingerprint
	index      *volumefs.Index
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
