// Package wireguard keeps the WireGuard interface of a Linux node. It uses the kernel's implementation, or else the
// program wireguard-go. Both outlive the agent.
package wireguard

// Interface does not begin with "keel", because the firewall takes such a name for a bridge of jails.
const Interface = "wg-keel"

// Overhead is the size in bytes of the IPv6, UDP and WireGuard headers. A peer can roam from IPv4 to IPv6.
const Overhead = 80
