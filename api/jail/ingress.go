package jail

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/tlspu/keel/api/document"
)

// An Ingress is a document of kind Ingress: a public host name, with a certificate, that
// leads to a service. All fields are required.
type Ingress struct {
	APIVersion string      `json:"apiVersion" yaml:"apiVersion"`
	Kind       string      `json:"kind" yaml:"kind"`
	Metadata   Metadata    `json:"metadata" yaml:"metadata"`
	Spec       IngressSpec `json:"spec" yaml:"spec"`
}

// IngressSpec is the declared state of an ingress.
type IngressSpec struct {
	Host    string  `json:"host" yaml:"host"`
	Backend Backend `json:"backend" yaml:"backend"`
	TLS     TLS     `json:"tls" yaml:"tls"`
}

// A Backend is the service that receives the requests.
type Backend struct {
	Service string `json:"service" yaml:"service"`
	Port    int    `json:"port" yaml:"port"`
}

// TLS holds the ACME account settings.
type TLS struct {
	Email string `json:"email" yaml:"email"`
}

// ReadIngress decodes and validates a document of kind Ingress, as Read does.
func ReadIngress(v *document.Value) (*Ingress, error) { return read[Ingress](v) }

// Validate returns all problems of an ingress from any source.
func (i *Ingress) Validate() document.Problems {
	c := &validator{}
	c.head(i.APIVersion, i.Kind, IngressKind, i.Metadata)
	at, backend := document.Path{"spec"}, document.Path{"spec", "backend"}
	c.check(BadHost, at.Key("host"), i.Spec.Host, checkHost(i.Spec.Host))
	c.check(BadName, backend.Key("service"), i.Spec.Backend.Service, CheckName(i.Spec.Backend.Service))
	c.port(backend.Key("port"), i.Spec.Backend.Port)
	c.check(BadEmail, at.Key("tls").Key("email"), i.Spec.TLS.Email, checkEmail(i.Spec.TLS.Email))
	return c.problems
}

// checkHost checks that a certificate can be issued for the host name.
func checkHost(host string) error {
	const limit = 253
	labels := strings.Split(host, ".")
	if len(labels) < 2 || len(host) > limit {
		return fmt.Errorf("must be a full host name of at most %d characters, such as www.example.net", limit)
	}
	for _, label := range labels {
		if CheckName(strings.ToLower(label)) != nil {
			return fmt.Errorf("may only contain parts of 1 to 63 letters, digits and hyphens, which begin and end with a letter or a digit")
		}
	}
	return nil
}

func checkEmail(email string) error {
	user, domain, _ := strings.Cut(email, "@")
	if user == "" || !strings.Contains(domain, ".") || strings.Contains(domain, "@") || strings.ContainsFunc(email, unicode.IsSpace) {
		return fmt.Errorf("must be an email address, such as ops@example.net")
	}
	return nil
}
