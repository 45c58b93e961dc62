package jailapi

import "time"

// The endpoints for snapshots. {name} is the name of a volume. Status 409 means that another request or an update is
// using one of the volumes, and status 507 means that there is not enough space. In both cases, nothing is changed.
const (
	// GetSnapshots lists the snapshots that include a volume. The response is a []Snapshot, oldest first.
	GetSnapshots = "GET /volumes/{name}/snapshots"
	// TakeSnapshot takes a snapshot of a volume. The snapshot also captures, at the same instant, all other volumes of
	// the jails that use this volume. ?maxPause= takes a duration, and limits how long those jails may be paused. The
	// response is a Taken.
	TakeSnapshot = "POST /volumes/{name}/snapshots"
	// DeleteSnapshot destroys a snapshot, for all volumes that the snapshot includes. ?snapshot= names the snapshot.
	// The response is the deleted Snapshot.
	DeleteSnapshot = "DELETE /volumes/{name}/snapshots"
	// RestoreVolume restores volumes from a snapshot. ?snapshot= names the snapshot. All volumes in the snapshot are
	// restored, or with ?only=true just the volume in the path. The jails that use these volumes are stopped during the
	// restore. The response is a Restored.
	RestoreVolume = "POST /volumes/{name}/restore"
	// ExportVolume returns the content of a volume as a tar archive. By default it exports the current content, and
	// ?snapshot= selects a snapshot instead. ?maxPause= has the same meaning as for TakeSnapshot.
	ExportVolume = "GET /volumes/{name}/archive"
	// ImportVolume creates a volume from the tar archive in the request body. If the volume exists, the request fails
	// with status 409, unless ?replace=true allows the archive to replace the volume's content. The response is a
	// Restored. Status 400 means that the archive is damaged or unsafe.
	ImportVolume = "PUT /volumes/{name}/archive"
)

// The default and the highest allowed value of ?maxPause=, which limits how long a jail is paused for a snapshot.
const (
	DefaultMaxPause = 5 * time.Second
	LongestPause    = 2 * time.Minute
)

// A Snapshot is the state of one or more volumes at one instant.
type Snapshot struct {
	// Name consists of the time in UTC and the cause, such as 20261226-170102-manual.
	Name    string    `json:"name" yaml:"name"`
	Created time.Time `json:"created" yaml:"created"`
	Cause   string    `json:"cause" yaml:"cause"` // manual, before-restore, before-release, before-update or failed-update
	Volumes []string  `json:"volumes" yaml:"volumes"`
}

// Taken is the response to TakeSnapshot: the new snapshot, and how long the jails were paused for it.
type Taken struct {
	Snapshot `yaml:",inline"`
	// PauseSeconds is how long the jails were paused. It is 0 if no jail was paused.
	PauseSeconds float64 `json:"pauseSeconds" yaml:"pauseSeconds"`
}

// Restored is the response to RestoreVolume and ImportVolume: the volumes that got new content, and the snapshot of
// their old content.
type Restored struct {
	Volumes []string `json:"volumes" yaml:"volumes"`
	// Kept is the name of the snapshot that holds the replaced content. It is empty for a new volume.
	Kept string `json:"kept,omitempty" yaml:"kept,omitempty"`
}
