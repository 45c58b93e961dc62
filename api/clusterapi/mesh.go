package clusterapi

import (
	"encoding/base64"
	"net/netip"
)

// TunnelPort is the UDP port of WireGuard on every node.
const TunnelPort = 7621

// A NodeRoute says how to reach the jails of a node: through the node's address, and in a WireGuard mesh with its
// public key.
type NodeRoute struct {
	Address netip.Addr `json:"address"`
	Key     TunnelKey  `json:"key,omitempty"` // only in an encrypted network
}

// IsValid reports whether this is not the zero value.
func (r NodeRoute) IsValid() bool { return r.Address.IsValid() }

// A TunnelKey is a public key of WireGuard, in base64.
type TunnelKey string

// NewTunnelKey encodes the 32 bytes of a public key.
func NewTunnelKey(public []byte) TunnelKey {
	return TunnelKey(base64.StdEncoding.EncodeToString(public))
}

// IsValid accepts only one spelling of each key, so that duplicates are equal.
func (k TunnelKey) IsValid() bool {
	public, _ := base64.StdEncoding.DecodeString(string(k)) // the comparison shows an error

	return len(public) == 32 && NewTunnelKey(public) == k
}

// MaxHostNetworks keeps a [JoinRequest] small.
const MaxHostNetworks = 128

// NodeInfo describes the network of a host that wants to join, so that the control plane can refuse one that would not
// work. It is the zero value for a user.
type NodeInfo struct {
	Address netip.AddrPort `json:"address"`
	// Networks are the subnets to which the host has routes, besides Keel's.
	Networks []netip.Prefix `json:"networks,omitempty"`
	// NoTunnel says why it cannot run WireGuard, if so.
	NoTunnel string `json:"noTunnel,omitempty"`
}

// MaxPaths is the number of other nodes to which a node tests the path.
const MaxPaths = 8

// A BrokenPath reports a failed connectivity test: packets from the jail subnet of one node get no answer from the
// subnet of another node.
type BrokenPath struct {
	Subnet netip.Prefix `json:"subnet"`
	Node   string       `json:"node,omitempty"` // filled in by the control plane
	Cause  string       `json:"cause"`          // the likely one, with a remedy
	// Partial is true if only large packets are lost.
	Partial bool `json:"partial,omitempty"`
}
