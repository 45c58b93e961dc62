package jailapi

import "strings"

// The endpoint for the owners of volumes.
const (
	// SetVolumeOwner hands a volume over to the owner in ?owner=, which is host or cluster. No jail may declare the
	// volume meanwhile. The response is a HandedOver.
	SetVolumeOwner = "PUT /volumes/{name}/owner"
)

// An Owner is one of the two parties that create jails and volumes on a node. A jail mounts only the volumes of its own
// owner, and a control plane reaches only the jails and volumes of the cluster.
type Owner string

// The owners.
const (
	HostOwner    Owner = "host"    // root on the host, through the agent's socket
	ClusterOwner Owner = "cluster" // the control plane, on behalf of the cluster's operators
)

// HandedOver is the response to SetVolumeOwner.
type HandedOver struct {
	Changed bool `json:"changed" yaml:"changed"` // false if the volume had that owner already
}

// An ObjectKind says what the {name} in the path of an [Endpoint] refers to, if that has an [Owner].
type ObjectKind int

// The kinds of objects.
const (
	NoObject ObjectKind = iota
	JailObject
	VolumeObject
)

// Object returns the kind of object that the endpoint names. The kind is derived from the path, so a new endpoint is
// subject to the agent's check of ownership without further work.
func (e Endpoint) Object() ObjectKind {
	switch {
	case e.Pattern == PrepareJail:
		return NoObject // the name is that of a workload which has no jail yet, and the body names its volumes
	case strings.Contains(e.Pattern, " /jails/{name}"):
		return JailObject
	case strings.Contains(e.Pattern, " /volumes/{name}"):
		return VolumeObject
	default:
		return NoObject
	}
}
