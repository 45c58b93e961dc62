package jailapi

import "time"

// The endpoints for snapshots. {name} is a volume. 409: another request or an update is using one of the
// volumes. 507: there is not enough space. Nothing is changed after either.
const (
	// GetSnapshots lists the []Snapshot that have a volume, the oldest first.
	GetSnapshots = "GET /volumes/{name}/snapshots"
	// TakeSnapshot captures a volume, and at the same instant all other volumes of its jails. The response
	// is Taken. ?maxPause= takes a duration, and limits the pause of the jails.
	TakeSnapshot = "POST /volumes/{name}/snapshots"
	// DeleteSnapshot destroys the snapshot ?snapshot= of all its volumes. The response is that Snapshot.
	DeleteSnapshot = "DELETE /volumes/{name}/snapshots"
	// RestoreVolume restores all volumes of the snapshot ?snapshot=, or with ?only=true only this one. Their
	// jails are stopped meanwhile. The response is Restored.
	RestoreVolume = "POST /volumes/{name}/restore"
	// ExportVolume returns a volume as a tar archive: as it is now, or in the snapshot ?snapshot=. It takes
	// ?maxPause= too.
	ExportVolume = "GET /volumes/{name}/archive"
	// ImportVolume creates a volume from the tar archive in the body. With ?replace=true it restores an
	// existing one from that, and without it that is 409. The response is Restored. 400: the archive is damaged
	// or unsafe.
	ImportVolume = "PUT /volumes/{name}/archive"
)

// Limits of the pause of a jail for a snapshot.
const (
	DefaultMaxPause = 5 * time.Second
	LongestPause    = 2 * time.Minute
)

// A Snapshot is the state of one or more volumes at one instant.
type Snapshot struct {
	// Name is the time in UTC and the cause, such as 20261226-170102-manual.
	Name    string    `json:"name" yaml:"name"`
	Created time.Time `json:"created" yaml:"created"`
	Cause   string    `json:"cause" yaml:"cause"` // manual, before-restore, before-update or failed-update
	Volumes []string  `json:"volumes" yaml:"volumes"`
}

// Taken is the response to TakeSnapshot: the new snapshot, and how long the jails were paused for it.
type Taken struct {
	Snapshot     `yaml:",inline"`
	PauseSeconds float64 `json:"pauseSeconds" yaml:"pauseSeconds"` // 0: no jail was paused
}

// Restored is the response to RestoreVolume and ImportVolume: the volumes that got new content, and the snapshot of
// their old content.
type Restored struct {
	Volumes []string `json:"volumes" yaml:"volumes"`
	// Kept is the snapshot of the content that was replaced. It is empty for a new volume.
	Kept string `json:"kept,omitempty" yaml:"kept,omitempty"`
}
