package firewall

import (
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestUntranslatedFrom_sparesOtherFlows(t *testing.T) {
	jails := untranslatedFrom{netip.MustParsePrefix("10.78.0.1/24")}
	jail := net.ParseIP("10.78.0.2")
	server := net.ParseIP("10.79.0.1")
	other := net.ParseIP("192.0.2.1")

	tests := []struct {
		name   string
		change func(*netlink.ConntrackFlow)
		want   bool
	}{
		{"untranslated", func(*netlink.ConntrackFlow) {}, true},
		{"TCP", func(f *netlink.ConntrackFlow) { f.Forward.Protocol = unix.IPPROTO_TCP }, false},
		{"masqueraded", func(f *netlink.ConntrackFlow) { f.Reverse.DstIP = other }, false},
		{"sent to a replica", func(f *netlink.ConntrackFlow) { f.Reverse.SrcIP = other }, false},
		{"sent to another port", func(f *netlink.ConntrackFlow) { f.Reverse.SrcPort++ }, false},
		{
			"not from a jail",
			func(f *netlink.ConntrackFlow) {
				f.Forward.SrcIP = other
				f.Reverse.DstIP = other
			},
			false,
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			flow := &netlink.ConntrackFlow{
				Forward: netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: jail, DstIP: server, DstPort: 53},
				Reverse: netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: server, DstIP: jail, SrcPort: 53},
			}
			tt.change(flow)

			if got := jails.MatchConntrackFlow(flow); got != tt.want {
				t.Errorf("got %t, want %t", got, tt.want)
			}
		})
	}
}
