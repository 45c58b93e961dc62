package controller

import (
	"encoding/json"
	"path"

	"github.com/tlspu/keel/api/kata"
)

// ownerScope identifies the owners that one reconciler is authoritative for: all KataConfigs,
// or the ScheduledMachines of one workload cluster.
type ownerScope struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Cluster   string `json:"cluster,omitempty"`
}

// ownerRef identifies a KataConfig or a ScheduledMachine.
type ownerRef struct {
	ownerScope
	Name string `json:"name"`
}

func (o ownerRef) String() string {
	return o.Kind + " " + path.Join(o.Namespace, o.Cluster, o.Name)
}

// ownership is the value of kata.OwnerAnnotation.
type ownership struct {
	ownerRef
	// Released is set after the controller removed the reference, until teardown is complete.
	Released bool `json:"released,omitempty"`
	// Restored is the digest of a reference that the controller wrote over a different or
	// missing one. If the Node deviates from it again, another program is competing.
	Restored string `json:"restored,omitempty"`
}

func (o ownership) encode() string {
	data, _ := json.Marshal(o) // strings and booleans always encode
	return string(data)
}

// ownership decodes the owner annotation. A missing or malformed one is in no scope.
func (a kataAnnotations) ownership() ownership {
	var o ownership
	if json.Unmarshal([]byte(a.owner), &o) != nil {
		return ownership{}
	}

	return o
}

func refDigest(ref string) string { return kata.Hash([]byte(ref))[:8] }
