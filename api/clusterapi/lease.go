package clusterapi

import "time"

// LeaseDuration is the time after which a lease ends if its holder has not released it.
const LeaseDuration = 4 * time.Minute

// A LeaseRequest asks the control plane for the [Lease] on a backup repository.
type LeaseRequest struct {
	Repository string `json:"repository"` // a hash of the repository's location
}

// A Lease lets one node at a time create a restic repository. Two nodes that ran restic init at once would corrupt the
// repository.
type Lease struct {
	Holder string `json:"holder"` // the name of the node that holds the lease, or empty
}
