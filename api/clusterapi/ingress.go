package clusterapi

import (
	"time"

	"github.com/tlspu/keel/api/jail"
)

// An IngressAssignment is one version of an Ingress. It may contain a private key.
type IngressAssignment struct {
	Generation uint64        `json:"generation"`
	Ingress    *jail.Ingress `json:"ingress,omitempty"` // nil if it is withheld

	// Withheld says why the agent cannot have this version. It must keep serving the previous one.
	Withheld string `json:"withheld,omitempty"`
}

// An IngressReport is the part of a Report that describes the node's nginx.
type IngressReport struct {
	ACME   bool     `json:"acme,omitempty"`  // the node has a DNS provider
	Synced Position `json:"synced,omitzero"` // the assignments that States refers to
	// States includes Ingresses that are no longer assigned, for as long as they may be served.
	States map[string]IngressState `json:"states,omitempty"`
}

// IngressState is what a node has observed of an Ingress. See [Ingress] for the fields.
type IngressState struct {
	Generation uint64    `json:"generation"`
	Ready      bool      `json:"ready"`
	Expires    time.Time `json:"expires,omitzero"`
	Message    string    `json:"message,omitempty"`
	LastError  string    `json:"lastError,omitempty"`
}

// An Ingress is the status of an Ingress.
type Ingress struct {
	Name    string            `json:"name"`
	Labels  map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
	Hosts   []string          `json:"hosts"`
	Backend jail.Backend      `json:"backend"`
	Paths   []jail.Route      `json:"paths"`
	Node    string            `json:"node"`
	// Ready is true if nginx serves the stored document with a valid certificate, and every backend
	// has a ready replica. It stays true while a renewal fails.
	Ready     bool      `json:"ready"`
	Expires   time.Time `json:"expires,omitzero" yaml:"expires,omitempty"` // of the certificate
	Message   string    `json:"message"`                                   // what it is waiting for
	LastError string    `json:"lastError" yaml:"lastError"`
}
