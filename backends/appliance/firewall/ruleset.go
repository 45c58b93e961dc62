// Package firewall derives an appliance's nftables ruleset from its manifests. All of Keel's rules are in the table
// inet keel.
//
// The main type is Ruleset. Desired returns the ruleset that a host should have, and Loaded reads the current one from
// the kernel. Package derived compares the two for keel diff. Package converge installs the ruleset, after calling
// checks such as CheckSSH to make sure that it does not cut off remote access.
package firewall

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/core/change/watchdog"
)

// The paths of the ruleset and of the systemd files that load it, and the headers that mark these files as Keel's.
const (
	File = "/etc/keel/firewall/keel-manifest.nft"
	// Header starts File and marks it as managed by Keel.
	Header     = "#!/usr/sbin/nft -f\n# written by keel"
	UnitFile   = "/etc/systemd/system/keel-firewall.service"
	UnitLink   = "/etc/systemd/system/sysinit.target.wants/keel-firewall.service"
	DropInFile = "/etc/systemd/system/nftables.service.d/keel.conf"
	// UnitHeader starts UnitFile and DropInFile.
	UnitHeader = "# written by keel"
)

// Unit is the content of UnitFile, the service that loads the ruleset at boot. The service runs after nftables.service,
// which flushes all tables, and after the watchdog has reverted any ruleset that was never confirmed.
const Unit = UnitHeader + `
[Unit]
Description=Keel appliance firewall
DefaultDependencies=no
Wants=network-pre.target
Before=network-pre.target
After=local-fs.target nftables.service ` + watchdog.ConfirmUnit + `
ConditionPathExists=` + File + `

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/nft -f ` + File + `

[Install]
WantedBy=sysinit.target
`

// DropIn is the content of DropInFile. nftables.service flushes all tables when it starts, reloads or stops, so the
// drop-in loads Keel's ruleset again after each of these.
const DropIn = UnitHeader + `
[Unit]
After=` + watchdog.ConfirmUnit + `

[Service]
ExecStartPost=-/usr/sbin/nft -f ` + File + `
ExecReload=-/usr/sbin/nft -f ` + File + `
ExecStopPost=-/usr/sbin/nft -f ` + File + `
`

const inputChain = "type filter hook input priority filter; policy drop;"

// A Ruleset is the content of the input chain in nft syntax, one statement per item.
type Ruleset []string

// Render returns the ruleset that opens the ports declared by the selected manifests. A port that a manifest exposes as
// "public" is open on all interfaces, and one exposed as "mesh" only on the WireGuard interface. If the spec declares
// no WireGuard interface, mesh ports stay closed and Render returns a warning. Containers and virtual machines on the
// given bridges may use the host's DNS and DHCP servers.
func Render(spec *apispec.Spec, s *manifest.Selection, bridges []string) (r Ruleset, warnings []string) {
	r = Ruleset{
		inputChain,
		`iif "lo" accept`,
		"ct state established,related accept",
		"ct state invalid drop",
		"meta l4proto ipv6-icmp accept",
		"icmp type echo-request accept",
		"ip6 saddr fe80::/10 udp dport 546 accept",
		"udp dport 68 accept",
	}

	allow := func(device, protocol string, ports ...int) {
		if device != "" {
			protocol = fmt.Sprintf("iifname %q %s", device, protocol)
		}
		if len(ports) > 0 {
			r = append(r, protocol+" dport "+portSet(ports)+" accept")
		}
	}

	wireguard := document.Path{"network", "overlay", "wireguard"}
	udp := s.Ports(manifest.Public, "udp")
	if spec.Has(wireguard...) {
		port := spec.Number(51820, wireguard.Key("listen_port")...)
		udp = append(udp, int(port))
	}

	allow("", "tcp", s.Ports(manifest.Public, "tcp")...)
	allow("", "udp", udp...)

	for _, protocol := range []string{"tcp", "udp"} {
		ports := s.Ports(manifest.Mesh, protocol)
		if spec.Has(wireguard...) {
			device := cmp.Or(spec.Text(wireguard.Key("interface")...), "wg0")
			allow(device, protocol, ports...)
		} else if len(ports) > 0 {
			warnings = append(warnings, fmt.Sprintf(
				"mesh ports %s/%s stay closed, because the spec does not declare network.overlay.wireguard",
				portSet(ports), protocol))
		}
	}

	for _, bridge := range bridges {
		allow(bridge, "tcp", 53)
		allow(bridge, "udp", 53, 67, 547)
	}

	return r, warnings
}

func portSet(ports []int) string {
	var items []string
	for _, port := range slices.Compact(slices.Sorted(slices.Values(ports))) {
		items = append(items, strconv.Itoa(port))
	}

	if len(items) == 1 {
		return items[0]
	}

	return "{ " + strings.Join(items, ", ") + " }"
}

// String returns one statement per line.
func (r Ruleset) String() string {
	var b strings.Builder
	for _, statement := range r {
		b.WriteString(statement + "\n")
	}

	return b.String()
}

// Digest returns a short hash of the statements, by which two rulesets can be compared.
func (r Ruleset) Digest() string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(r.String())))
}

// Script returns the ruleset as a complete script for nft, which Keel installs at the path File. nft runs it as a
// single transaction, which replaces table inet keel and touches no other table.
func (r Ruleset) Script() string {
	return fmt.Sprintf(`%s from the appliance manifests
# Do not edit: keel spec apply overwrites this file.
table inet keel
delete table inet keel
table inet keel {
	comment "keel-manifest %s"
	chain input {
		%s
	}
}
`, Header, r.Digest(), strings.Join(r, "\n\t\t"))
}
