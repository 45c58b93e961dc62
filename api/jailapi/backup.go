package jailapi

import "time"

// The endpoints for backups. {name} is a volume, which must have a backup plan. 502: restic has failed.
const (
	// GetBackups lists the []Backup of all volumes with that name in the repository, the oldest first.
	GetBackups = "GET /volumes/{name}/backups"
	// TakeBackup backs up a volume at once, and the other volumes of its jail that declare a backup. The
	// response is the []Backup that were made. With ?retry=true it only repeats a scheduled backup that has
	// failed, and responds with its error or an empty list. That backup outlasts the request.
	TakeBackup = "POST /volumes/{name}/backups"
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
	// Machine identifies the host, whose name may change, for example when it joins a cluster.
	Machine string `json:"machine" yaml:"machine"`
	// Series and Epoch are the VolumeIdentity of the copy that it is from.
	Series string `json:"series" yaml:"series"`
	Epoch  uint64 `json:"epoch" yaml:"epoch"`
	// Origin is that of the volume. See VolumeCopy.
	Origin string `json:"origin,omitempty" yaml:"origin,omitempty"`
	// Own is false for a backup of another volume with the same name, such as one that was lost.
	Own bool `json:"own" yaml:"own"`

	// Application is the application of the volume's jail, or else the name of the Service or the jail.
	Application string `json:"application" yaml:"application"`
	// Schedule is the same for volumes that are backed up at one instant.
	Schedule string `json:"schedule" yaml:"schedule"`

	Manual bool `json:"manual" yaml:"manual"` // no retention removes it
	Ready  bool `json:"ready" yaml:"ready"`   // its jail was ready
	Dump   bool `json:"dump" yaml:"dump"`     // it has the output of a command, and no files

	Directory bool `json:"directory,omitempty" yaml:"directory,omitempty"` // the volume is a directory of its host
}

// BackupStatus is the state of the backups of a volume.
type BackupStatus struct {
	// Secret and Every are the volume's backup settings.
	Secret string `json:"secret" yaml:"secret"`
	Every  string `json:"every" yaml:"every"`

	Last  *time.Time `json:"last,omitempty" yaml:"last,omitempty"` // when the data of the last one was captured
	Bytes int64      `json:"bytes" yaml:"bytes"`                   // the size of its files
	// Due is when the next one should begin, or should have begun.
	Due time.Time `json:"due" yaml:"due"`
	// Error says why the last backup failed, or the retention after it.
	Error string `json:"error,omitempty" yaml:"error,omitempty"`
	// Untried is set while the first attempt with the current credentials and dump command is imminent or under way.
	Untried bool `json:"untried,omitempty" yaml:"untried,omitempty"`
	// HasWorked is set if the last successful backup had the current credentials and dump command.
	HasWorked bool `json:"hasWorked,omitempty" yaml:"hasWorked,omitempty"`
	// OtherWriter describes another host that backs up this very volume, if there is one. No jail is held up by that.
	OtherWriter string `json:"otherWriter,omitempty" yaml:"otherWriter,omitempty"`

	Verified    time.Time `json:"verified,omitzero" yaml:"verified,omitempty"`        // when a backup last passed
	VerifyDue   time.Time `json:"verifyDue,omitzero" yaml:"verifyDue,omitempty"`      // zero without a schedule or a jail
	VerifyError string    `json:"verifyError,omitempty" yaml:"verifyError,omitempty"` // of the last attempt
}
