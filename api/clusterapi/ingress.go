package clusterapi

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jail"
)

// An IngressAssignment tells a node to serve one version of an Ingress. It may contain a private key.
type IngressAssignment struct {
	Generation uint64        `json:"generation"`
	Ingress    *jail.Ingress `json:"ingress,omitempty"` // nil if Withheld is set

	// Withheld says why the control plane does not send this version. The agent must keep serving the previous version.
	Withheld string `json:"withheld,omitempty"`

	// Passwords holds an htpasswd file for each Secret of the access rules, by the name of the Secret.
	Passwords map[string]string `json:"passwords,omitempty"`

	// Certificate is the certificate that a node ordered most recently, if any: the private key and the chain, in PEM.
	Certificate []byte `json:"certificate,omitempty"`
	// Passive forbids this node to order a certificate.
	Passive bool `json:"passive,omitempty"`
	// Orderer is the gateway address of the node that orders the certificate, if that is another node. The ordering
	// node answers the HTTP-01 challenges.
	Orderer netip.Addr `json:"orderer,omitzero"`
}

// An IngressReport is the part of a Report that describes the node's nginx.
type IngressReport struct {
	ACME   bool     `json:"acme,omitempty"`  // the node has a DNS provider
	Synced Position `json:"synced,omitzero"` // the assignments that States refers to
	// States is keyed by Ingress name. An Ingress that is no longer assigned remains listed for as long as nginx may
	// still serve it.
	States map[string]IngressState `json:"states,omitempty"`
}

// IngressState is what a node has observed of an Ingress. See [Ingress] for the fields.
type IngressState struct {
	Generation uint64    `json:"generation"`
	Ready      bool      `json:"ready"`
	Expires    time.Time `json:"expires,omitzero"`
	Message    string    `json:"message,omitempty"`
	LastError  string    `json:"lastError,omitempty"`

	// Listening is true if nginx runs with this generation of the Ingress, and Failed is true if nginx cannot do so.
	// Both are false while the node is still applying the generation.
	Listening bool `json:"listening,omitempty"`
	Failed    bool `json:"failed,omitempty"`
	// Refused is true if the node will not serve this generation as declared, for the reason in LastError.
	Refused bool `json:"refused,omitempty"`
	// OrderFailed is true if the last attempt to order a certificate failed.
	OrderFailed bool `json:"orderFailed,omitempty"`
	// Certificate is a newly ordered certificate with its key. The node keeps reporting the certificate until the
	// control plane sends it back in the [IngressAssignment].
	Certificate []byte `json:"certificate,omitempty"`
	// Local is true for an Ingress that was applied directly to the host, and not through the cluster.
	Local bool `json:"local,omitempty"`
	// Hosts lists the host names of a Local Ingress, which the cluster's Ingresses must not take on this node.
	Hosts []string `json:"hosts,omitempty"`
}

// An Ingress is the status of an Ingress.
type Ingress struct {
	Name    string            `json:"name"`
	Labels  map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
	Hosts   []string          `json:"hosts"`
	Backend jail.Backend      `json:"backend"`
	Paths   []jail.Route      `json:"paths"`
	Node    string            `json:"node"` // the node that orders the certificate
	// Ready is true if nginx serves the stored document with a valid certificate, and every backend has a ready
	// replica. Ready remains true if a renewal fails, or if some but not all of the Ingress's nodes are dead.
	Ready     bool      `json:"ready"`
	Expires   time.Time `json:"expires,omitzero" yaml:"expires,omitempty"` // when the certificate expires
	Message   string    `json:"message"`                                   // what the Ingress is waiting for
	LastError string    `json:"lastError" yaml:"lastError"`
	// Refused is true if waiting does not help, for example because the node does not allow the address of a backend.
	Refused bool `json:"refused,omitempty" yaml:"refused,omitempty"`

	Others []string `json:"others,omitempty" yaml:"others,omitempty"` // the other nodes that nodeSelector matches
}

// Nodes returns the sorted names of the nodes that serve the Ingress. If the Ingress has no node, the result is a
// single empty name.
func (i Ingress) Nodes() []string {
	return slices.Sorted(slices.Values(append([]string{i.Node}, i.Others...)))
}
