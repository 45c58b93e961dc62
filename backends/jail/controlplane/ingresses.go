package controlplane

import (
	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/backends/jail/internal/docdiff"
)

func (s *server) putIngress(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadIngress)
	if err != nil {
		return nil, err
	}

	if err := doc.Spec.TLS.CheckValidity(s.env.Now()); err != nil {
		return nil, jailapi.Invalid.Errorf("%v", err)
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) { return c.Ingresses().Apply(doc) })
}

func (s *server) diffIngress(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadIngress)
	if err != nil {
		return nil, err
	}

	conflict := doc.Spec.TLS.CheckValidity(s.env.Now())

	return query(r, func(c *cluster.Cluster) (any, error) {
		if conflict == nil {
			conflict = c.Ingresses().Check(doc, r.replacing()...)
		}

		status, missing := c.Ingresses().Get(r.name)
		converged := jailapi.Field{Value: status.Ready}
		if node, err := c.Nodes().Get(status.Node); err == nil && node.Status != clusterapi.Alive {
			converged = jailapi.Field{Unknown: status.Message}
		}

		stored := c.Ingresses().Stored(r.name)

		return docdiff.Compare(docdiff.WithoutPEM(*doc), docdiff.WithoutPEM(stored), missing == nil, converged, conflict), nil
	})
}
