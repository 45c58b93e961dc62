package controlplane

import (
	"cmp"
	"net/http"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/core/pki"
)

func (s *server) putIngress(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadIngress)
	if err == nil {
		err = checkValidity(doc.Spec.TLS, s.env.Now())
	}
	if err != nil {
		return nil, err
	}
	return change(func(c *scheduler.Cluster, _ string) (bool, error) { return c.ApplyIngress(doc) })(r)
}

// checkValidity keeps a supplied certificate that clients would refuse from replacing a good one.
func checkValidity(tls apijail.TLS, now time.Time) error {
	if leaf, _ := tls.Leaf(); leaf != nil && (now.After(leaf.NotAfter) || now.Before(leaf.NotBefore)) {
		return scheduler.Errorf(http.StatusBadRequest, "spec.tls.certificate: is only valid from %s to %s", leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
	}
	return nil
}

func (s *server) diffIngress(r *request) (any, error) {
	doc, err := readDocument(r, apijail.ReadIngress)
	if err != nil {
		return nil, err
	}
	invalid := checkValidity(doc.Spec.TLS, s.env.Now())
	return get(func(c *scheduler.Cluster, name string) (jailapi.Comparison, error) {
		status, missing := c.Ingress(name)
		state := jailapi.Field{Value: status.Ready}
		if n, err := c.Node(status.Node); err == nil && n.Status != clusterapi.Alive {
			state = jailapi.Field{Unknown: status.Message}
		}
		return compare(withoutPEM(*doc), withoutPEM(c.StoredIngress(name)), missing == nil, state, cmp.Or(invalid, c.CheckIngress(doc))), nil
	})(r)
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
