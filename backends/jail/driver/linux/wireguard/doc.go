// Package wireguard manages the WireGuard interface that connects a Linux node to the other nodes of its cluster. The
// Linux driver creates the interface with [EnsureLink], and sets its key and peers with a [Device].
//
// The package uses the kernel's WireGuard if available, and otherwise the program wireguard-go. In both cases the
// tunnel keeps working after the agent exits.
package wireguard
