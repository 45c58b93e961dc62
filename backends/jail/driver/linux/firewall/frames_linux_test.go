package firewall

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/bpf"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/must"
)

func TestLinkFilter(t *testing.T) {
	const (
		host     = "\x02\x00\x00\x00\x00\x01"
		jail     = "\x02\x00\x00\x00\x00\x02"
		other    = "\x02\x00\x00\x00\x00\x03"
		everyone = "\xff\xff\xff\xff\xff\xff"

		gateway = "\x0a\x00\x00\x01"
		own     = "\x0a\x00\x00\x02"
		victim  = "\x0a\x00\x00\x03"

		ipv4 = "\x08\x00............"
		ipv6 = "\x86\xdd............"
		arp  = "\x08\x06........"
	)

	tests := []struct {
		name   string
		frame  string
		tagged uint32
		want   bool
	}{
		{"IPv4", host + jail + ipv4 + own + victim, 0, true},
		{"IPv6", host + jail + ipv6 + own + victim, 0, false},
		{"VLAN", host + jail + ipv4 + own + victim, 1, false},
		{"truncated", host + jail + ipv4, 0, false},
		{"past the host", other + jail + ipv4 + own + victim, 0, false},
		{"broadcast", everyone + jail + ipv4 + own + victim, 0, false},
		{"forged MAC", host + other + ipv4 + own + victim, 0, false},
		{"forged address", host + jail + ipv4 + victim + gateway, 0, false},
		{"ARP for the gateway", everyone + jail + arp + jail + own + everyone + gateway, 0, true},
		{"ARP reply to a virtual IP", host + jail + arp + jail + own + host + victim, 0, true},
		{"ARP for a neighbour", everyone + jail + arp + jail + own + everyone + victim, 0, false},
		{"ARP as another address", host + jail + arp + jail + victim + host + gateway, 0, false},
		{"ARP as another MAC", host + jail + arp + other + own + host + gateway, 0, false},
	}

	for _, tt := range tests {
		program := LinkFilter(netip.MustParsePrefix("10.0.0.2/24"), driver.MAC([]byte(jail)), driver.MAC([]byte(host))).program

		// The interpreter lacks this extension.
		for i, instruction := range program {
			if instruction == (bpf.LoadExtension{Num: bpf.ExtVLANTagPresent}) {
				program[i] = bpf.LoadConstant{Val: tt.tagged}
			}
		}

		vm, err := bpf.NewVM(program)
		must.NoError(t, err)

		verdict, err := vm.Run([]byte(tt.frame))
		must.NoError(t, err)

		if passes := verdict != int(netlink.TC_ACT_SHOT); passes != tt.want {
			t.Errorf("%s passes: %t", tt.name, passes)
		}
	}
}
