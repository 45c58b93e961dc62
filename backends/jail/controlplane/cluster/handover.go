package cluster

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// CheckHandover protects the data of an application that a host ran before it became a node. A new service must
// neither become its second writer, nor start without it. imageVolumes are the paths of VOLUME in its image.
func (s Services) CheckHandover(document *apijail.Service, imageVolumes []string) error {
	name := document.Metadata.Name
	if document.Metadata.Application() == "" || s.state.Services[name] != nil {
		return nil
	}

	declared := document.Spec.Template.Volumes
	hasData := len(declared)+len(imageVolumes) > 0

	for _, node := range s.state.Nodes {
		if reported, exists := node.Report.Jails[name]; exists && reported.Generation == 0 && hasData {
			return jailapi.Conflict.Errorf("node %s has its own jail %s with this data: "+
				"first run KEEL_CONTEXT= keel compose down there, which keeps the volumes", node.Name, name)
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
