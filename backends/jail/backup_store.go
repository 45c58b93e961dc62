package jail

import (
	"context"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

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
func (s *Store) loadBackup(volume string) (backupRecord, error) {
	var record backupRecord

	err := backupFormat().Load(s.files, volume+backupSuffix, &record)
	if statefile.IsMissing(err) || statefile.IsCorrupt(err) {
		return backupRecord{}, nil
	}

	return record, err
}

func (s *Store) saveBackup(ctx context.Context, volume string, record backupRecord) error {
	return backupFormat().Save(ctx, s.files, volume+backupSuffix, record, host.Attr{Private: true})
}

func (s *Store) forgetBackup(volume string) error {
	return backupFormat().Remove(s.files, volume+backupSuffix)
}
