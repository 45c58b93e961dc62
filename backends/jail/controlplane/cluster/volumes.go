package cluster

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/reject"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Volumes handles the requests about the volumes of cluster jails.
type Volumes struct {
	state *state.State
}

// List returns all volumes by name.
func (v Volumes) List() []jailapi.Volume {
	all := make([]jailapi.Volume, len(v.state.Volumes.Recorded))
	for i, name := range state.SortedKeys(v.state.Volumes.Recorded) {
		all[i], _ = v.Get(name) // it exists
	}

	return all
}

// Get returns a volume, with the details that its node last reported.
func (v Volumes) Get(name string) (jailapi.Volume, error) {
	node := v.state.Nodes[v.state.Volumes.Recorded[name]]
	if node == nil {
		return jailapi.Volume{}, reject.Missing("volume", name)
	}

	for _, volume := range node.Report.Volumes {
		if volume.Name == name {
			volume.Node = node.Name
			return volume, nil
		}
	}

	return jailapi.Volume{Name: name, Node: node.Name}, nil
}

// CheckUnused fails if a jail that is assigned to the node declares the volume.
func (v Volumes) CheckUnused(name, nodeName string) error {
	node := v.state.Nodes[nodeName]
	if node == nil {
		return nil
	}

	for _, jail := range state.SortedKeys(node.Jails) {
		declared := node.Jails[jail].Document.Spec.Volumes
		if slices.ContainsFunc(declared, func(volume apijail.Volume) bool { return volume.Name == name }) {
			return reject.Conflict.Errorf("volume %s is in use: delete jail %s first", name, jail)
		}
	}

	return nil
}

// Forget records that a node no longer has a volume, and reports whether that is new.
func (v Volumes) Forget(name, node string) bool {
	if v.state.Volumes.Recorded[name] != node || v.CheckUnused(name, node) != nil {
		return false
	}

	v.state.ForgetVolume(name)

	return true
}
