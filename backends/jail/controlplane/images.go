package controlplane

import (
	"cmp"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/application"
)

// tagScope returns the name of o's application if o must use the same digest for an image tag as
// the application's other workloads. It returns "" if o looks up its tag independently.
func tagScope(o application.Object) string {
	// A workload with a nodeSelector shares no tags, because its nodes may have another platform.
	if !o.Spec.RecreateOnChange || len(o.Spec.NodeSelector) > 0 {
		return ""
	}

	return o.Application()
}

// knownImage returns the image digest that a workload can use without asking a node. It prefers the digest that the
// workload's application has pinned for the tag. Otherwise it uses the digest in the stored version of the workload. If
// neither applies, isKnown is false, and the caller must resolve the reference.
func knownImage(c *cluster.Cluster, o application.Object) (image clusterapi.ResolvedImage, isKnown bool) {
	// The tag of an imported image must be resolved again, because a new import on the nodes may have moved it.
	if tagged, exists := c.Tags().Lookup(tagScope(o), o.Spec.Image); exists {
		return tagged, tagged.Local == ""
	}

	stored, pinned := storedWorkload(c, o)

	return clusterapi.ResolvedImage{Image: pinned}, stored.Spec.Image == o.Spec.Image
}

// storedWorkload returns the stored version of a Jail or Service, and its pinned image. The document is empty if the
// workload does not exist.
func storedWorkload(c *cluster.Cluster, o application.Object) (application.Object, clusterapi.Image) {
	if o.Kind == apijail.ServiceKind {
		doc, image := c.Services().Stored(o.Name)

		return application.Of(&doc), image
	}

	doc, image := c.Jails().Stored(o.Name)

	return application.Of(&doc), image
}

// imageOf returns the pinned image of a workload. It asks a node to resolve the reference if refresh is set, or if no
// digest is known yet.
func (f forwarder) imageOf(
	r request, o application.Object, refresh bool, planned ...*apijail.Secret,
) (image clusterapi.ResolvedImage, err error) {
	var isKnown bool

	r.name = o.Name
	r.peek(func(c *cluster.Cluster) {
		image, isKnown = knownImage(c, o)

		if o.Kind == apijail.Kind {
			status, _ := c.Jails().Get(o.Name) // a new jail has no node
			r.node = cmp.Or(r.node, status.Node)
		}
	})

	if isKnown && !refresh {
		return image, nil
	}

	return f.inspect(&r, o.Spec, r.node, planned...)
}

// moveTag pins a workload's tag to the given image, for its whole application. The other workloads with that tag get
// the same image when they are next applied.
func moveTag(c *cluster.Cluster, o application.Object, image clusterapi.ResolvedImage) {
	c.Tags().Move(tagScope(o), o.Spec.Image, image)
}
