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
	Ingress    *jail.Ingress `json:"ingress,omitempty"` // nil if it is withheld

	// Withheld says why the agent cannot have this version. It must keep serving the previous one.
	Withheld string `json:"withheld,omitempty"`

	// Certificate is the key and the chain in PEM that a node has last ordered, if any.
	Certificate []byte `json:"certificate,omitempty"`
	// Passive keeps this node from ordering one.
	Passive bool `json:"passive,omitempty"`
	// Orderer is the other node that does, by its address among the jails. It answers HTTP-01 challenges.
	Orderer netip.Addr `json:"orderer,omitzero"`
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

	// Listening is true if nginx runs with this generation, and Failed if it cannot. It may be on its way.
	Listening bool `json:"listening,omitempty"`
	Failed    bool `json:"failed,omitempty"`
	// OrderFailed is true while the last attempt to get a certificate has.
	OrderFailed bool `json:"orderFailed,omitempty"`
	// Certificate is a newly ordered certificate with its key. The node reports it until its assignment includes it.
	Certificate []byte `json:"certificate,omitempty"`
	// Local is true for an Ingress that was applied to the host itself.
	Local bool `json:"local,omitempty"`
}

// An Ingress is the status of an Ingress.
type Ingress struct {
	Name    string            `json:"name"`
	Labels  map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
	Hosts   []string          `json:"hosts"`
	Backend jail.Backend      `json:"backend"`
	Paths   []jail.Route      `json:"paths"`
	Node    string            `json:"node"` // it orders the certificate
	// Ready is true if nginx serves the stored document with a valid certificate, and every backend
	// has a ready replica. It stays true while a renewal fails, and while only some of its nodes are dead.
	Ready     bool      `json:"ready"`
	Expires   time.Time `json:"expires,omitzero" yaml:"expires,omitempty"` // of the certificate
	Message   string    `json:"message"`                                   // what it is waiting for
	LastError string    `json:"lastError" yaml:"lastError"`

	Others []string `json:"others,omitempty" yaml:"others,omitempty"` // the further nodes of a nodeSelector
}

// Nodes returns the names of the nodes that serve the Ingress, in order. If no node does, the list has one empty name.
func (i Ingress) Nodes() []string {
	return slices.Sorted(slices.Values(append([]string{i.Node}, i.Others...)))
}
