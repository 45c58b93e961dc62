package clusterclient

import (
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
)

// checkExpiry returns an error with instructions if the context's certificate has expired. TLS only reports that as a
// failed handshake. The path names the file in which the context is stored.
func (c Context) checkExpiry(path string) error {
	certificate, _ := x509.ParseCertificate(c.Certificate) // there is no certificate before joining
	if certificate == nil || time.Until(certificate.NotAfter) > 0 {
		return nil
	}

	cause := fmt.Sprintf("the certificate of %s expired on %s", c.Name, certificate.NotAfter.Format(time.DateOnly))

	role := strings.Join(certificate.Subject.Organization, "")
	if role == clusterapi.RoleNode {
		return fmt.Errorf("%s: join again with a token from keel cluster token --node %s", cause, c.Name)
	}

	return fmt.Errorf("%s: on the control plane's host, run keel cluster token --role %s with the context "+
		"operator.json, which the control plane renews within a minute; then, on this machine, "+
		"run keel cluster login %s --join %s --context-file %s --token TOKEN",
		cause, role, c.Name, strings.Join(c.Servers, ","), path)
}
