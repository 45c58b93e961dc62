package clusterapi

import "time"

// The endpoints that let one node at a time create a backup repository. {name} is that node. Both take a
// LeaseRequest, and return the Lease as it is afterwards.
const (
	// AcquireLease does not wait if another node holds the lease. For its holder, it renews it.
	AcquireLease = "PUT /nodes/{name}/lease"
	// ReleaseLease has no effect on the lease of another node.
	ReleaseLease = "DELETE /nodes/{name}/lease"
)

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
