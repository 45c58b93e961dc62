package jailapi

// The endpoints for the releases of an application on a single host. A release is one change of an application, which
// the agent can roll back as a whole. The agent keeps only the latest release of each application.
const (
	// BeginRelease records what a Set is about to change, and the versions to return to. The response is one line of
	// JSON with the Release, whose number is 0 if there is nothing to record. The connection then stays open. If the
	// client closes it before CompleteRelease, an automatic release is rolled back.
	// 409: the Set repeats a release that was rolled back, and ?retry=true is missing.
	BeginRelease = "POST /applications/{name}/release"
	// GetRelease returns the latest Release of an application.
	GetRelease = "GET /applications/{name}/release"
	// CompleteRelease records that all documents of the latest release are stored. The response is the Release.
	CompleteRelease = "POST /applications/{name}/release/complete"
	// RollBackRelease begins to roll back the latest release. The body is a Rollback, and the response is the Release.
	// 409: the release has been rolled back already, or a previous image is missing. Nothing has changed then.
	RollBackRelease = "POST /applications/{name}/release/rollback"
)

// ReleaseHeader is a header of a request to an agent's socket, with a value such as shop/3. The agent refuses the request
// with 409 if that release is no longer the application's latest, or has been rolled back. A client therefore cannot
// store the rest of a release that has failed meanwhile.
const ReleaseHeader = "Keel-Release"

// A ReleaseState says how far a [Release] has got.
type ReleaseState string

// The states of a release.
const (
	ReleaseStoring     ReleaseState = "Storing"     // the client has not sent all documents yet
	ReleaseStored      ReleaseState = "Stored"      // the agent has all documents
	ReleaseRollingBack ReleaseState = "RollingBack" // the agent is returning to the previous versions
	ReleaseRolledBack  ReleaseState = "RolledBack"  // the rollback is over, successfully unless it has problems
)

// IsUndone reports whether a rollback has begun or ended.
func (s ReleaseState) IsUndone() bool { return s == ReleaseRollingBack || s == ReleaseRolledBack }

// A Release is one change of an application on a single host. Its lists hold the names of jails.
type Release struct {
	Number int          `json:"number" yaml:"number"`
	State  ReleaseState `json:"state,omitempty" yaml:"state,omitempty"`
	// Automatic is true if the agent rolls the release back by itself when it fails.
	Automatic bool `json:"automatic,omitempty" yaml:"automatic,omitempty"`
	// Guarded lists the changed jails whose failure makes an automatic release fail.
	Guarded []string `json:"guarded,omitempty" yaml:"guarded,omitempty"`
	// Stateful lists the changed jails that a rollback leaves on the new version, because they have a writable volume.
	Stateful []string `json:"stateful,omitempty" yaml:"stateful,omitempty"`
	// Failure says why the release was rolled back. It is empty after a rollback on request.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
	// Restored lists the jails that a finished rollback has returned to their previous versions.
	Restored []string `json:"restored,omitempty" yaml:"restored,omitempty"`
	// Stopped lists the jails that the release has added, and that its rollback has stopped.
	Stopped []string `json:"stopped,omitempty" yaml:"stopped,omitempty"`
	// Problems has a sentence for each thing that a finished rollback could not restore.
	Problems []string `json:"problems,omitempty" yaml:"problems,omitempty"`
}

// A Rollback is the body of RollBackRelease.
type Rollback struct {
	// Failure says why the release has failed. It is empty if an operator asks for the rollback.
	Failure string `json:"failure,omitempty" yaml:"failure,omitempty"`
}
