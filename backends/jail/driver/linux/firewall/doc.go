// Package firewall is the packet filter of the Linux driver. It has three parts:
//
//   - The nftables table keel-jails enforces the isolation policy, and translates published ports, virtual IPs and
//     outgoing connections. [Keep] restores it when it is deleted.
//   - Filters of tc(8), which no reload of a firewall removes, make that table the only way to a jail.
//   - The host forwards only on behalf of jails, unless someone else has made it a router.
//
// Other firewalls, such as ufw and firewalld, see the same packets. The package finds out whether they block a [Path]
// by sending probes through the host, which the table drops before they reach anybody.
package firewall
