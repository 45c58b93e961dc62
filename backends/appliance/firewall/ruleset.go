// Package firewall derives an nftables ruleset from the manifests and reads the loaded one
// back from the kernel. Keel's rules live only in table inet keel.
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

// Files on the host.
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

// Unit loads the ruleset at boot, after nftables.service has flushed all tables, and after the
// watchdog has removed a ruleset that was never confirmed.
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

// DropIn loads the ruleset again whenever nftables.service has flushed all tables.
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

// Render returns the ruleset for a selection. Guests on the given bridges may use the host's
// DNS and DHCP servers.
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
			warnings = append(warnings, fmt.Sprintf("mesh ports %s/%s stay closed: they need network.overlay.wireguard",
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

// Digest identifies the statements.
func (r Ruleset) Digest() string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(r.String())))
}

// Script returns the content of File. nft runs it as a single transaction, which replaces
// table inet keel and touches no other table.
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
