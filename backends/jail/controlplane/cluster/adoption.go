package cluster

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// CheckAdoption checks that a new Service can safely take over the data of a jail that ran on a
// host before the host joined the cluster. It returns an error if that jail still exists, or if the
// Service might start without the data. imageVolumes lists the VOLUME paths of the Service's image.
func (s Services) CheckAdoption(document *apijail.Service, imageVolumes []string) error {
	name := document.Metadata.Name
	if document.Metadata.Application() == "" || s.state.Services[name] != nil {
		return nil
	}

	declared := document.Spec.Template.Volumes
	hasData := len(declared)+len(imageVolumes) > 0

	for _, node := range s.state.Nodes {
		isUnheard := !node.Alive() && !node.Fenced() && node.Capability > 0 && node.Report.Platform == ""
		if isUnheard && (len(imageVolumes) > 0 || slices.ContainsFunc(declared, s.isUnlocated)) {
			return jailapi.Conflict.Errorf("node %s has not reported its volumes, and may hold this service's data: "+
				"start its agent, or run keel cluster declare-lost %[1]s", node.Name)
		}

		if hasOwnJail(node, name) && hasData {
			return jailapi.Conflict.Errorf("node %s has its own jail %s with this service's data: "+
				"first run keel compose down --context-file= on that node, which keeps the volumes", node.Name, name)
		}
	}

	for _, path := range imageVolumes {
		volume := document.Metadata.ImageVolumeName(path)
		nodes := s.state.Volumes.Nodes(volume)

		isMounted := slices.ContainsFunc(declared, func(v apijail.Volume) bool { return v.MountPath == path })
		if len(nodes) > 0 && !isMounted {
			return jailapi.Conflict.Errorf("the service would start without its data in %s: mount a volume with "+
				"name: %s at that path, or delete that data with keel volume rm %[2]s --node %s --yes",
				path, volume, nodes[0])
		}
	}

	return nil
}

// RunsLocally reports whether the service is new to the cluster, and a node runs a jail with the same name that the
// cluster does not manage, such as one from before the node joined.
func (s Services) RunsLocally(document *apijail.Service) bool {
	name := document.Metadata.Name

	for _, node := range s.state.Nodes {
		if hasOwnJail(node, name) {
			return s.state.Services[name] == nil
		}
	}

	return false
}

func hasOwnJail(node *state.Node, name string) bool {
	reported, exists := node.Report.Jails[name]

	return exists && reported.Generation == 0
}

func (s Services) isUnlocated(volume apijail.Volume) bool {
	return volume.Shared && len(s.state.Volumes.Nodes(volume.Name)) == 0
}

// checkLocalName refuses a new Ingress if a node already has a local Ingress with the same name, from before the node
// joined. The new Ingress would take that site offline.
func (i Ingresses) checkLocalName(name string) error {
	for _, node := range i.state.Nodes {
		if node.Report.Ingress.States[name].Local && node.Alive() && i.state.Ingresses[name] == nil {
			return jailapi.Conflict.Errorf("node %s has its own ingress %s: choose another name, "+
				"or run keel delete ingress %[2]s --context-file= on that node", node.Name, name)
		}
	}

	return nil
}

// checkLocalHosts refuses an Ingress that could take the visitors of a node's own Ingress, together with their
// passwords. The node refuses such an Ingress too, so this check only makes the error come earlier.
func (i Ingresses) checkLocalHosts(document *apijail.Ingress) error {
	spec := &document.Spec

	chosen := spec.Node
	if old := i.state.Ingresses[document.Metadata.Name]; old != nil && chosen == "" && spec.NodeSelector == nil {
		chosen = old.Node
	}

	for _, name := range state.SortedKeys(i.state.Nodes) {
		node := i.state.Nodes[name]

		mayServe := (chosen == "" || chosen == name) && node.Labels.Match(spec.NodeSelector)
		if !mayServe || !node.Alive() {
			continue
		}

		for _, local := range state.SortedKeys(node.Report.Ingress.States) {
			if err := spec.CheckHostsOfNode(local, node.Report.Ingress.States[local].Hosts); err != nil {
				return jailapi.Conflict.Errorf("on node %s, %v", name, err)
			}
		}
	}

	return nil
}

// LocateDirectories records that the shared host directories which spec mounts are on node, so that
// the scheduler places their jails there. The node must have agreed to mount them. Directories
// whose node is already known are skipped.
func (s Services) LocateDirectories(spec *apijail.Spec, node string) {
	for _, other := range s.state.Nodes {
		if other.Restored && !other.Fenced() {
			return // a node that has not followed the restored store yet may be using the directories
		}
	}

	for _, volume := range spec.Volumes {
		if volume.HostPath != "" && s.isUnlocated(volume) {
			s.state.SaveVolume(volume.Name, state.VolumeRecord{Node: node, Empty: true, Group: volume.Group})
		}
	}
}
