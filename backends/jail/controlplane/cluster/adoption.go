package cluster

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// CheckAdoption protects the data of an application that a host ran before it became a node. A new service must
// neither become its second writer, nor start without it. imageVolumes are the paths of VOLUME in its image.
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
			return jailapi.Conflict.Errorf("node %s has not reported its volumes, and may have this data: "+
				"start its agent, or run keel cluster declare-lost %[1]s", node.Name)
		}

		if hasOwnJail(node, name) && hasData {
			return jailapi.Conflict.Errorf("node %s has its own jail %s with this data: "+
				"first run keel compose down --context-file= there, which keeps the volumes", node.Name, name)
		}
	}

	for _, path := range imageVolumes {
		volume := document.Metadata.ImageVolumeName(path)
		nodes := s.state.Volumes.Nodes(volume)

		isMounted := slices.ContainsFunc(declared, func(v apijail.Volume) bool { return v.MountPath == path })
		if len(nodes) > 0 && !isMounted {
			return jailapi.Conflict.Errorf("it would start without its data in %s: mount a volume with name: %s there, "+
				"or delete that data with keel volume rm %[2]s --node %s --yes", path, volume, nodes[0])
		}
	}

	return nil
}

// RunsLocally reports whether a node has a jail of its own with the name of a new service.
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

// checkLocalName keeps a new Ingress from taking a site offline that a node has from before it joined.
func (i Ingresses) checkLocalName(name string) error {
	for _, node := range i.state.Nodes {
		if node.Report.Ingress.States[name].Local && node.Alive() && i.state.Ingresses[name] == nil {
			return jailapi.Conflict.Errorf("node %s has its own ingress %s: choose another name, "+
				"or run keel delete ingress %[2]s --context-file= there", node.Name, name)
		}
	}

	return nil
}

// LocateDirectories ties the new shared directories of a spec to a node that has agreed to mount them. The scheduler
// knows neither the files nor the permissions of nodes.
func (s Services) LocateDirectories(spec *apijail.Spec, node string) {
	for _, other := range s.state.Nodes {
		if other.Restored && !other.Fenced() {
			return // it may be using them
		}
	}

	for _, volume := range spec.Volumes {
		if volume.HostPath != "" && s.isUnlocated(volume) {
			s.state.SaveVolume(volume.Name, state.VolumeRecord{Node: node, Empty: true, Group: volume.Group})
		}
	}
}
