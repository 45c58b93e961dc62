package volume

import (
	"sync"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// backupParents remembers the last backup of each volume, so that restic can skip the files that have not changed
// since. The data is only kept in memory. It is safe for concurrent use.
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

// take returns the ID of the volume's last backup, to be used as restic's parent snapshot so that
// restic skips unchanged files. It returns "" if the repository is a different one, or if index
// shows a changed file that restic would wrongly skip. Each ID is returned only once, so a bad
// parent cannot make two backups fail.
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

// forget removes and returns what is remembered about a volume's last backup. It returns the zero
// value if nothing is remembered.
func (p *backupParents) forget(volume string) backupParent {
	p.mu.Lock()
	defer p.mu.Unlock()

	parent := p.byVolume[volume]
	delete(p.byVolume, volume)

	return parent
}
