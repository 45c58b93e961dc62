package clusterapi

import (
	"encoding/base64"
	"net/netip"
)

// TunnelPort is the UDP port of WireGuard on every node.
const TunnelPort = 7621

// A NodeRoute says how to reach the jails of a node. Traffic is routed to the node's Address. In a WireGuard mesh, the
// traffic is also encrypted for the node's public Key.
type NodeRoute struct {
	Address netip.Addr `json:"address"`
	Key     TunnelKey  `json:"key,omitempty"` // only in an encrypted network
}

// IsValid reports whether the route has an address.
func (r NodeRoute) IsValid() bool { return r.Address.IsValid() }

// A TunnelKey is a WireGuard public key, in base64.
type TunnelKey string

// NewTunnelKey encodes the 32 bytes of a public key.
func NewTunnelKey(public []byte) TunnelKey {
	return TunnelKey(base64.StdEncoding.EncodeToString(public))
}

// IsValid reports whether k is the canonical base64 encoding of a 32-byte key. Other encodings are rejected, so that
// comparing two valid keys as strings detects a duplicate.
func (k TunnelKey) IsValid() bool {
	public, _ := base64.StdEncoding.DecodeString(string(k)) // invalid input fails the comparison below

	return len(public) == 32 && NewTunnelKey(public) == k
}

// MaxHostNetworks limits the length of [NodeInfo.Networks], to keep a [JoinRequest] small.
const MaxHostNetworks = 128

// NodeInfo describes the network of a host that wants to join, so that the control plane can refuse a host that would
// not work in the cluster. NodeInfo is the zero value when a user joins.
type NodeInfo struct {
	Address netip.AddrPort `json:"address"`
	// Networks lists the subnets to which the host has routes, except for Keel's own subnets.
	Networks []netip.Prefix `json:"networks,omitempty"`
	// NoTunnel says why the host cannot run WireGuard. It is empty if the host can.
	NoTunnel string `json:"noTunnel,omitempty"`
}

// MaxPaths is the maximum number of other nodes to which one node tests connectivity.
const MaxPaths = 8

// A BrokenPath reports a failed connectivity test: packets from the jail subnet of one node get no answer from the
// subnet of another node.
type BrokenPath struct {
	Subnet netip.Prefix `json:"subnet"`
	Node   string       `json:"node,omitempty"` // filled in by the control plane
	Cause  string       `json:"cause"`          // the likely cause, and how to fix it
	// Partial is true if only large packets are lost.
	Partial bool `json:"partial,omitempty"`
}
