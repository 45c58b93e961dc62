package jailapi

import "strings"

// The endpoint for the owners of volumes.
const (
	// SetVolumeOwner hands a volume over to another owner. ?owner= is the new owner, either host or cluster. The
	// request fails if a jail declares the volume. The response is a HandedOver.
	SetVolumeOwner = "PUT /volumes/{name}/owner"
)

// An Owner says who manages a jail or a volume on a node: the host's root user, or the cluster. A
// jail can only mount volumes with the same owner, and the control plane can only access what the
// cluster owns.
type Owner string

// The owners.
const (
	HostOwner    Owner = "host"    // root on the host, through the agent's socket
	ClusterOwner Owner = "cluster" // the control plane, on behalf of the cluster's operators
)

// HandedOver is the response to SetVolumeOwner. It says whether the volume's owner has changed.
type HandedOver struct {
	Changed bool `json:"changed" yaml:"changed"` // false if the volume already had that owner
}

// An ObjectKind says whether {name} in the path of an [Endpoint] refers to a jail or to a volume. These are the objects
// that have an [Owner].
type ObjectKind int

// The kinds of objects.
const (
	NoObject ObjectKind = iota
	JailObject
	VolumeObject
)

// Object returns the kind of object that {name} in the endpoint's path refers to. The kind is derived from the path, so
// that the agent's ownership check automatically covers new endpoints.
func (e Endpoint) Object() ObjectKind {
	switch {
	case e.Pattern == PrepareJail:
		return NoObject // {name} is a workload that has no jail yet, and the request body names its volumes
	case strings.Contains(e.Pattern, " /jails/{name}"):
		return JailObject
	case strings.Contains(e.Pattern, " /volumes/{name}"):
		return VolumeObject
	default:
		return NoObject
	}
}
