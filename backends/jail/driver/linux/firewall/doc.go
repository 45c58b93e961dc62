// Package firewall is the packet filter of the Linux driver. The driver passes a [Config] to a [Firewall], which loads
// it into the kernel, and attaches a [Filter] to each bridge and link. There are three mechanisms:
//
//   - The nftables table keel-jails enforces the isolation policy, and does the NAT for published ports, virtual IPs
//     and outgoing connections. The proxy process runs [Keep], which restores the table if it is deleted.
//   - tc(8) filters ensure that a packet can only reach a jail after it has passed that table. Unlike nftables rules,
//     they survive the reload of another firewall.
//   - IP forwarding is enabled for individual interfaces and restricted to the traffic of jails, unless someone else
//     has configured the host as a router.
//
// Other firewalls, such as ufw and firewalld, see the same packets. To find out whether they block a [Path], the
// package sends probes through the host. The table drops the probes before they are delivered.
package firewall
