// Package wireguard keeps the WireGuard interface of a Linux node. It uses the kernel's implementation, or else the
// program wireguard-go. Both outlive the agent.
package wireguard
