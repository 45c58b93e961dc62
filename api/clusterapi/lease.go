package clusterapi

import "time"

// LeaseDuration is the time after which a lease ends if its holder has not released it.
const LeaseDuration = 4 * time.Minute

// A LeaseRequest names a backup repository.
type LeaseRequest struct {
	Repository string `json:"repository"` // a hash of its location
}

// A Lease is the permission to create a backup repository.
type Lease struct {
	Holder string `json:"holder"` // a node, or empty
}
