package controlplane

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/core/pki"
)

func (s *server) putIngress(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadIngress)
	if err != nil {
		return nil, err
	}

	if err := checkValidity(doc.Spec.TLS, s.env.Now()); err != nil {
		return nil, err
	}

	return modify(r, func(c *cluster.Cluster) (bool, error) { return c.Ingresses().Apply(doc) })
}

// checkValidity keeps a supplied certificate that clients would refuse from replacing a good one.
func checkValidity(tls apijail.TLS, now time.Time) error {
	leaf, _ := tls.Leaf()
	if leaf == nil { // the certificate comes from ACME
		return nil
	}

	if now.After(leaf.NotAfter) || now.Before(leaf.NotBefore) {
		return jailapi.Invalid.Errorf("spec.tls.certificate: is only valid from %s to %s",
			leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
	}

	return nil
}

func (s *server) diffIngress(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadIngress)
	if err != nil {
		return nil, err
	}

	conflict := checkValidity(doc.Spec.TLS, s.env.Now())

	return query(r, func(c *cluster.Cluster) (any, error) {
		if conflict == nil {
			conflict = c.Ingresses().Check(doc)
		}

		status, missing := c.Ingresses().Get(r.name)
		converged := jailapi.Field{Value: status.Ready}
		if node, err := c.Nodes().Get(status.Node); err == nil && node.Status != clusterapi.Alive {
			converged = jailapi.Field{Unknown: status.Message}
		}

		stored := c.Ingresses().Stored(r.name)

		return compare(withoutPEM(*doc), withoutPEM(stored), missing == nil, converged, conflict), nil
	})
}

// withoutPEM replaces the key by a digest, and also the certificate, whose file may include the key.
func withoutPEM(doc apijail.Ingress) apijail.Ingress {
	for _, field := range []*string{&doc.Spec.TLS.Certificate, &doc.Spec.TLS.Key} {
		if *field != "" {
			*field = "sha256:" + pki.Fingerprint([]byte(*field))[:16]
		}
	}

	return doc
}
