package jailapi

// The endpoints for the releases of an application on a single host. A release is one change of an application, which
// the agent can roll back as a whole. The agent keeps only the latest release of each application.
const (
	// BeginRelease records what a Set is about to change, and the versions that a rollback would restore. The response
	// is one line of JSON with the Release, whose number is 0 if there is nothing to record. The connection then
	// remains open. If the client closes the connection before it calls CompleteRelease, an automatic release is rolled
	// back. Status 409 means that the Set repeats a release that was rolled back; pass ?retry=true to allow that.
	BeginRelease = "POST /applications/{name}/release"
	// BeginUnattendedRelease is like BeginRelease, but first takes a snapshot of the application's volumes, and fails if
	// it cannot. The release is always automatic. Status 409 means that the Set has a version that was rolled back.
	BeginUnattendedRelease = "POST /applications/{name}/release/unattended"
	// GetRelease returns the latest Release of an application.
	GetRelease = "GET /applications/{name}/release"
	// CompleteRelease records that all documents of the latest release are stored. The response is the Release.
	CompleteRelease = "POST /applications/{name}/release/complete"
	// RollBackRelease begins to roll back the latest release. The body is a Rollback, and the response is the Release.
	// Status 409 means that the release has already been rolled back, or that the image of a previous version is
	// missing. In both cases, nothing is changed.
	RollBackRelease = "POST /applications/{name}/release/rollback"
)

// ReleaseHeader is an HTTP header that ties a request at an agent's socket to a release. Its value is the application
// and the release number, such as shop/3. The agent refuses the request with status 409 if that release is no longer
// the application's latest, or has been rolled back. This prevents a client from storing the remaining documents of a
// release that has failed in the meantime.
const ReleaseHeader = "Keel-Release"

// A ReleaseState says how far a [Release] has progressed.
type ReleaseState string

// The states of a release.
const (
	ReleaseStoring     ReleaseState = "Storing"     // the client has not sent all documents yet
	ReleaseStored      ReleaseState = "Stored"      // the agent has all documents
	ReleaseRollingBack ReleaseState = "RollingBack" // the agent is returning to the previous versions
	ReleaseRolledBack  ReleaseState = "RolledBack"  // the rollback has ended; it succeeded if Problems is empty
)

// IsUndone reports whether the release is being rolled back, or has been rolled back.
func (s ReleaseState) IsUndone() bool { return s == ReleaseRollingBack || s == ReleaseRolledBack }

// A Release is the status of one deployment of a Compose application on a single host, which the
// agent can roll back as a whole.
type Release struct {
	Number int          `json:"number" yaml:"number"`
	State  ReleaseState `json:"state,omitempty" yaml:"state,omitempty"`
	// Automatic is true if the agent rolls the release back by itself when it fails.
	Automatic bool `json:"automatic,omitempty" yaml:"automatic,omitempty"`
	// Guarded lists the changed jails whose failure makes an automatic release fail.
	Guarded []string `json:"guarded,omitempty" yaml:"guarded,omitempty"`
	// Stateful lists the changed jails that a rollback leaves on the new version, because they have a writable volume.
	Stateful []string `json:"stateful,omitempty" yaml:"stateful,omitempty"`
	// Failure says why the release was rolled back. It is empty if an operator asked for the rollback.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
	// Restored lists the jails that a finished rollback has returned to their previous versions.
	Restored []string `json:"restored,omitempty" yaml:"restored,omitempty"`
	// Stopped lists the jails that the release has added, and that its rollback has stopped.
	Stopped []string `json:"stopped,omitempty" yaml:"stopped,omitempty"`
	// KeptAccess lists the Ingresses for which a finished rollback has kept the release's stricter access rules.
	KeptAccess []string `json:"keptAccess,omitempty" yaml:"keptAccess,omitempty"`
	// Problems contains one sentence for each thing that a finished rollback could not restore.
	Problems []string `json:"problems,omitempty" yaml:"problems,omitempty"`
	// Snapshot names the snapshot that was taken before an unattended release, if the application has volumes.
	Snapshot string `json:"snapshot,omitempty" yaml:"snapshot,omitempty"`
	// Volumes lists the volumes in that snapshot.
	Volumes []string `json:"volumes,omitempty" yaml:"volumes,omitempty"`
}

// A Rollback is the body of a RollBackRelease request, which undoes a deployment of an application.
// It says why the deployment is rolled back.
type Rollback struct {
	// Failure says why the release has failed. It is empty if an operator asks for the rollback.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
	// Culprit is the jail whose new version has failed.
	Culprit string `json:"culprit,omitempty" yaml:"culprit,omitempty"`
	// RestoreAccess also restores the previous access rules of the Ingresses, even if they admit more visitors.
	RestoreAccess bool `json:"restoreAccess,omitempty" yaml:"restoreAccess,omitempty"`
}
