package cluster

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Volumes handles the API requests about the volumes of cluster jails: it lists them, finds their nodes and promotes
// copies.
type Volumes struct {
	state *state.State
}

// List returns all recorded volumes, sorted by name.
func (v Volumes) List() []jailapi.Volume {
	all := make([]jailapi.Volume, len(v.state.Volumes.Recorded))
	for i, name := range state.SortedKeys(v.state.Volumes.Recorded) {
		all[i], _ = v.Get(name) // cannot fail, because the volume exists
	}

	return all
}

// Get returns a volume, with the details that its node last reported.
func (v Volumes) Get(name string) (jailapi.Volume, error) {
	node := v.state.Nodes[v.state.Volumes.Recorded[name]]
	if node == nil {
		return jailapi.Volume{}, clusterapi.Missing("volume", name)
	}

	volume := jailapi.Volume{Name: name}

	for _, reported := range node.Report.Volumes {
		if reported.Name == name {
			volume = reported
		}
	}

	// The node has not acted on its latest assignments yet, and they may contain new backup settings.
	if volume.Backup != nil && node.Alive() && !v.state.Reached(node.Report.Synced, node.Changed) {
		volume.Backup = new(*volume.Backup)
		volume.Backup.Untried = true
	}

	// The control plane decides these fields, whatever the node has reported.
	volume.Node = node.Name
	volume.Missing = v.Lost(name, node.Name)
	volume.VolumeIdentity = v.state.Volumes.Record(name).VolumeIdentity
	volume.Problem = v.state.Volumes.BlockReason(name)
	volume.Copies = v.state.Volumes.Copies(name)

	return volume, nil
}

// Locate returns the node to which a request for a volume must be forwarded. The request may name a node itself. If it
// does not, Locate fails unless it is clear which node has the volume.
func (v Volumes) Locate(name, node string) (string, error) {
	nodes := v.state.Volumes.Nodes(name)

	switch {
	case node != "":
		return node, nil
	case len(nodes) == 0:
		return "", clusterapi.Missing("volume", name)
	case len(nodes) > 1:
		return "", jailapi.Conflict.Errorf("volume %s is on the nodes %s: choose one with --node",
			name, strings.Join(nodes, " and "))
	}

	return nodes[0], checkNoSplitBrain(v.state, name)
}

// LocateImport is like Locate, for a request that may create the volume. It refuses to create a second copy on another
// node, because no jail would use that copy.
func (v Volumes) LocateImport(name, node string) (string, error) {
	nodes := v.state.Volumes.Nodes(name)
	if len(nodes) == 0 {
		node = cmp.Or(node, onlyNode(v.state))
	}

	switch {
	case len(nodes) == 0 && node == "":
		return "", jailapi.Invalid.Errorf("volume %s is new: choose its node with --node", name)
	case len(nodes) > 0 && node != "" && !slices.Contains(nodes, node):
		return "", jailapi.Conflict.Errorf("volume %s is on node %s: leave out --node, or choose another name",
			name, nodes[0])
	}

	return v.Locate(name, node)
}

// onlyNode returns the name of the cluster's only node, or "" unless there is exactly one node.
func onlyNode(cluster *state.State) string {
	if len(cluster.Nodes) != 1 {
		return ""
	}

	return state.SortedKeys(cluster.Nodes)[0]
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
			return jailapi.Conflict.Errorf("volume %s is in use: delete jail %s first", name, jail)
		}
	}

	return nil
}

// IsListed reports whether a node is alive and its last report lists the volume.
func (v Volumes) IsListed(name, nodeName string) bool {
	node := v.state.Nodes[nodeName]

	return node != nil && node.Alive() && node.Lists(name)
}

// Forget removes the named volume from the cluster's state after node has deleted it, and reports
// whether it did so. It does nothing if the volume belongs on another node, or if a jail on node
// still declares it.
func (v Volumes) Forget(name, node string) bool {
	if v.state.Volumes.Recorded[name] != node || v.CheckUnused(name, node) != nil {
		return false
	}

	v.state.ForgetVolume(name)

	return true
}

// Lost reports whether a live node should have the data of the named volume, but its copy is
// missing or unusable. A copy that merely conflicts with another node's copy does not count as
// lost.
func (v Volumes) Lost(name, nodeName string) bool {
	node := v.state.Nodes[nodeName]
	hadData := v.state.Volumes.Recorded[name] == nodeName && v.state.Volumes.HasData(name)
	if node == nil || !node.Alive() || !hadData {
		return false
	}

	// If the node has created a jail, the jail's volumes exist, even if the node's list of volumes is too old to show
	// them.
	for jailName, jail := range node.Jails {
		reported := node.Report.Jails[jailName]
		isRefused := reported.Status.LastError != "" && !reported.Status.Running

		if reported.Generation != 0 && !isRefused && slices.Contains(slices.Collect(jail.BoundVolumes), name) {
			return false
		}
	}

	record := v.state.Volumes.Record(name)
	isUnusable := record.BlockReason != "" && !record.SplitBrain

	return node.HasInventory() && (!node.Lists(name) || isUnusable)
}
