package cluster

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
)

// NeededImages returns the digests of the images that a node must keep for a failover or a rollback. These are the
// current images of all workloads, and the image of each service's last good revision. An imported image cannot be
// pulled again, so it is kept as long as any revision uses it.
func (n Nodes) NeededImages(name string) ([]string, error) {
	node := n.state.Nodes[name]
	if node == nil || !node.Alive() || !node.HasInventory() {
		return nil, jailapi.Conflict.Errorf("node %s has not reported its images", name)
	}

	needed := map[string]bool{}

	need := func(image clusterapi.Image) {
		_, digest, _ := strings.Cut(image.Ref, "@")
		needed[digest] = true
	}

	for _, jail := range n.state.Standalone {
		need(jail.Image)
	}

	for _, service := range n.state.Services {
		need(service.Image)

		for _, revision := range service.Revisions {
			if revision.Image.Local != "" || revision.Rollout.Revision == service.Rollout.Good {
				need(revision.Image)
			}
		}
	}

	return slices.DeleteFunc(slices.Clone(node.Report.Images), func(digest string) bool { return !needed[digest] }), nil
}

// ListsImage reports whether the node's last report lists an image, given by name or digest.
func (n Nodes) ListsImage(name, image string) bool {
	node := n.state.Nodes[name]

	return node != nil && slices.Contains(node.Report.Images, image)
}
