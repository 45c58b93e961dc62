package firewall

import (
	"encoding/binary"
	"math"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// stamp is the packet mark that shows that a packet has passed Keel's table. The kernel clears the mark when the packet
// enters a jail.
const stamp = 0x6b65656c // "keel"

// Offsets in an Ethernet frame.
const (
	destinationMAC = 0
	sourceMAC      = 6
	etherType      = 12
	ipHeader       = 14
	ipSource       = 26
	arpSenderMAC   = 22
	arpSender      = 28
	arpTarget      = 38
	arpEnd         = 42
	ipHeaderEnd    = 34
)

// BridgeFilter returns the tc filter that makes a bridge fail closed. The filter only lets through
// ARP, and packets that Keel's nftables rules have marked as checked. If someone deletes those
// rules, jails receive no IP packets at all.
func BridgeFilter() Filter {
	return newFilter(netlink.HANDLE_MIN_EGRESS,
		conditions{{load: bpf.LoadExtension{Num: bpf.ExtMark}, value: stamp}},
		conditions{{load: bpf.LoadExtension{Num: bpf.ExtProto}, value: unix.ETH_P_ARP}},
	)
}

// LinkFilter returns the anti-spoofing filter for the host's end of a link. With it, the jail can only send IPv4 and
// ARP, only from its own IP and MAC addresses, and only to the host, even if it has CAP_NET_ADMIN.
//
// Isolated bridge ports cannot replace this filter. If a packet's destination is translated to a jail on the same
// bridge, br_netfilter bridges the packet, and isolated ports would block it.
func LinkFilter(address netip.Prefix, jail, bridge driver.MAC) Filter {
	// Check the length first, because a load beyond the end of the frame would end the program and let the frame pass.
	frame := func(kind uint16, length uint32) conditions {
		return slices.Concat(
			conditions{{load: bpf.LoadExtension{Num: bpf.ExtLen}, test: bpf.JumpGreaterOrEqual, value: length}},
			conditions{{load: bpf.LoadExtension{Num: bpf.ExtVLANTagPresent}, value: 0}},
			has(etherType, binary.BigEndian.AppendUint16(nil, kind)),
			has(sourceMAC, jail[:]),
		)
	}

	own := address.Addr().AsSlice()
	toHost := has(destinationMAC, bridge[:])
	arp := slices.Concat(frame(unix.ETH_P_ARP, arpEnd), has(arpSenderMAC, jail[:]), has(arpSender, own))

	return newFilter(netlink.HANDLE_MIN_INGRESS,
		slices.Concat(frame(unix.ETH_P_IP, ipHeaderEnd), has(ipSource, own), toHost),
		slices.Concat(arp, toHost),
		slices.Concat(arp, has(arpTarget, apijail.Gateway(address).Addr().AsSlice())),
	)
}

// conditions is a list of tests that a frame must all pass.
type conditions []condition

type condition struct {
	load  bpf.Instruction
	test  bpf.JumpTest // the default is equality
	value uint32
}

// has returns the conditions that a frame contains the given bytes at an offset. The number of bytes must be even.
func has(offset uint32, data []byte) (all conditions) {
	for pair := range slices.Chunk(data, 2) {
		load := bpf.LoadAbsolute{Off: offset, Size: 2}
		all = append(all, condition{load: load, value: uint32(binary.BigEndian.Uint16(pair))})
		offset += 2
	}

	return all
}

// newFilter builds a filter that drops a frame unless it matches one of the alternatives. A matching frame is passed on
// to the next filter, so that the operator's own filters still apply.
func newFilter(hook uint32, alternatives ...conditions) Filter {
	const nextFilter = math.MaxUint32 // TC_ACT_UNSPEC

	var program []bpf.Instruction

	for _, all := range alternatives {
		for i, c := range all {
			toNextAlternative := uint8(2*(len(all)-i) - 1)
			program = append(program, c.load, bpf.JumpIf{Cond: c.test, Val: c.value, SkipFalse: toNextAlternative})
		}

		program = append(program, bpf.RetConstant{Val: nextFilter})
	}

	return Filter{hook: hook, program: append(program, bpf.RetConstant{Val: uint32(netlink.TC_ACT_SHOT)})}
}
