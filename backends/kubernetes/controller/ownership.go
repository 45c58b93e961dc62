package controller

import (
	"path"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/statefile"
)

// ownerScope identifies the objects whose Nodes one reconciler may change: all KataConfigs, or the ScheduledMachines of
// one workload cluster.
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

// ownership says which KataConfig or ScheduledMachine manages a Node's containerd drop-in. It is
// stored on the Node as JSON, in kata.OwnerAnnotation.
type ownership struct {
	ownerRef
	// Released is true from when the controller removes the reference until the teardown is complete.
	Released bool `json:"released,omitempty"`
	// Restored is the digest of the reference, if the controller had to write it over a different or missing value. If
	// the annotation then changes again, another program is competing for the Node.
	Restored string `json:"restored,omitempty"`
}

func ownershipFormat() statefile.Format {
	return statefile.Format{Version: 1}
}

func (o ownership) encode() string {
	data, _ := ownershipFormat().Encode(o) // strings and booleans always encode

	return string(data)
}

// ownership returns which KataConfig or ScheduledMachine manages the Node's containerd drop-in,
// according to kata.OwnerAnnotation. It returns the zero value if that annotation is missing,
// malformed or in a newer format.
func (a kataAnnotations) ownership() ownership {
	o, _ := a.decodeOwnership()

	return o
}

func (a kataAnnotations) decodeOwnership() (ownership, error) {
	var o ownership
	err := ownershipFormat().Decode("annotation "+kata.OwnerAnnotation, []byte(a.owner), &o)
	if err != nil {
		return ownership{}, err
	}

	return o, nil
}

func refDigest(ref string) string { return kata.Hash([]byte(ref))[:8] }
