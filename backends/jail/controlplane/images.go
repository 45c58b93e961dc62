package controlplane

import (
	"cmp"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/application"
)

// tagScope returns the application whose tags a workload follows, or "". A selector may mean another platform.
func tagScope(o application.Object) string {
	if !o.Spec.RecreateOnChange || len(o.Spec.NodeSelector) > 0 {
		return ""
	}

	return o.Application()
}

// knownImage returns the image that a workload gets unless its reference is resolved again.
func knownImage(c *cluster.Cluster, o application.Object) (image clusterapi.ResolvedImage, isKnown bool) {
	// An import on the nodes moves the tag of a local image.
	if tagged, exists := c.Tags().Lookup(tagScope(o), o.Spec.Image); exists {
		return tagged, tagged.Local == ""
	}

	stored, pinned := storedWorkload(c, o)

	return clusterapi.ResolvedImage{Image: pinned}, stored.Spec.Image == o.Spec.Image
}

// storedWorkload returns the current version of a workload. Its document is empty if there is none.
func storedWorkload(c *cluster.Cluster, o application.Object) (application.Object, clusterapi.Image) {
	if o.Kind == apijail.ServiceKind {
		doc, image := c.Services().Stored(o.Name)

		return application.Of(&doc), image
	}

	doc, image := c.Jails().Stored(o.Name)

	return application.Of(&doc), image
}

// imageOf returns the image of a workload. With refresh, or if that is unknown, it asks a node.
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

// moveTag makes the other workloads of an application follow this one when they are next applied.
func moveTag(c *cluster.Cluster, o application.Object, image clusterapi.ResolvedImage) {
	c.Tags().Move(tagScope(o), o.Spec.Image, image)
}
