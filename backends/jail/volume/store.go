package volume

import (
	"context"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// A store keeps what is known about volumes, private and synced, in the top directory of a tree.
type store struct{ files *host.Tree }

const backupSuffix = ".backup.json"

// backupRecord is what a host knows about the backups of one volume. It is removed with the volume.
type backupRecord struct {
	// Series marks the backups of this very volume. The retention touches no others, so an empty successor of a
	// lost volume cannot displace that one's backups.
	Series string `json:"series"`

	// Since is when the volume first needed a backup.
	Since time.Time `json:"since"`

	// These describe the last backup.
	Repository string    `json:"repository,omitempty"` // see restic.Config.Fingerprint
	Last       time.Time `json:"last,omitzero"`
	Bytes      int64     `json:"bytes,omitempty"`

	// Dated is the time that the last backup has in the repository, if that is later than Last.
	Dated time.Time `json:"dated,omitzero"`
}

func backupFormat() statefile.Format { return statefile.Format{Version: 1} }

// loadBackup returns the zero value if there is no usable record. A new series loses nothing.
func (s store) loadBackup(volume string) (backupRecord, error) {
	var record backupRecord

	err := backupFormat().Load(s.files, volume+backupSuffix, &record)
	if statefile.IsMissing(err) || statefile.IsCorrupt(err) {
		return backupRecord{}, nil
	}

	return record, err
}

func (s store) saveBackup(ctx context.Context, volume string, record backupRecord) error {
	return backupFormat().Save(ctx, s.files, volume+backupSuffix, record, host.Attr{Private: true})
}

func (s store) forgetBackup(volume string) error {
	return backupFormat().Remove(s.files, volume+backupSuffix)
}

const fenceSuffix = ".fence.json"

// A fence keeps all jails off a copy of a volume that a move has made obsolete, or has yet to put to use. A
// move deletes no copy but one that has its fence.
type fence struct {
	Move string `json:"move"` // its ID
	Peer string `json:"peer"` // the node with the other copy
}

func fenceFormat() statefile.Format { return statefile.Format{Version: 1} }

// loadFence returns the zero value if a volume has none.
func (s store) loadFence(volume string) (fence, error) {
	var record fence

	err := fenceFormat().Load(s.files, volume+fenceSuffix, &record)
	if statefile.IsMissing(err) {
		return fence{}, nil
	}

	return record, err
}

func (s store) saveFence(ctx context.Context, volume string, record fence) error {
	return fenceFormat().Save(ctx, s.files, volume+fenceSuffix, record, host.Attr{Private: true})
}

func (s store) removeFence(volume string) error {
	return fenceFormat().Remove(s.files, volume+fenceSuffix)
}

// checkUnfenced returns ErrBusy if a volume has a fence.
func (s store) checkUnfenced(volume string) error {
	record, err := s.loadFence(volume)
	if err != nil || record.Move == "" {
		return err
	}

	return driver.ErrBusy.Withf("this copy of volume %s is part of a move, and node %s may have a newer one: "+
		"wait for the move; to use this copy anyway, remove %[1]s%[3]s from the agent's state directory",
		volume, record.Peer, fenceSuffix)
}
