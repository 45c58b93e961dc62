package jailapi

import "time"

// The endpoints for backups. {name} is a volume, and a jail must declare its backup. 502: restic has failed.
const (
	// GetBackups lists the []Backup of all volumes with that name in the repository, the oldest first.
	GetBackups = "GET /volumes/{name}/backups"
	// TakeBackup backs up a volume at once, and the other volumes of its jail that declare a backup. The
	// response is the []Backup that were made.
	TakeBackup = "POST /volumes/{name}/backups"
	// RestoreBackup is like RestoreVolume, for the backup ?backup=.
	RestoreBackup = "POST /volumes/{name}/backups/restore"
	// VerifyBackup restores the latest backups of a jail's volumes into a temporary copy of the jail without
	// a network, and waits for its readiness probe for the duration ?wait=. The response is the []Backup
	// that were used.
	VerifyBackup = "POST /volumes/{name}/backups/verify"
)

// A Backup is a snapshot of one volume in a restic repository.
type Backup struct {
	ID      string    `json:"id" yaml:"id"`
	Volume  string    `json:"volume" yaml:"volume"`
	Created time.Time `json:"created" yaml:"created"`
	Host    string    `json:"host" yaml:"host"`
	// Series is the same for the backups of one volume, and differs for another volume with its name.
	Series string `json:"series" yaml:"series"`
	// Own is false for a backup of another volume with the same name, such as one that was lost.
	Own bool `json:"own" yaml:"own"`
}

// BackupStatus is the state of the backups of a volume.
type BackupStatus struct {
	Last  *time.Time `json:"last,omitempty" yaml:"last,omitempty"` // when the data of the last one was captured
	Bytes int64      `json:"bytes" yaml:"bytes"`                   // the size of its files
	// Due is when the next one should begin, or should have begun.
	Due time.Time `json:"due" yaml:"due"`
	// Error is that of the last attempt, including its retention.
	Error string `json:"error,omitempty" yaml:"error,omitempty"`
}
