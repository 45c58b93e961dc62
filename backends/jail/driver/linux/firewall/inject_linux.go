package firewall

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
)

const (
	// probeSequence identifies a probe. It fills the TCP sequence and acknowledgment numbers, because other firewalls
	// may change a mark or a port, but do not change these fields.
	probeSequence = "keelprob"

	// probeMAC is the source MAC address of a probe's frame. All other frames that leave a bridge have the bridge's own
	// MAC.
	probeMAC = "\x06keel\x00"
)

// A probe is a TCP SYN that the host receives on one of its interfaces, as if a client had sent it.
type probe struct {
	path    Path
	id      uint16 // its source port
	from    netip.Addr
	to      netip.AddrPort
	ingress int // the index of the interface

	published apijail.Port // for the path Inbound
	passed    bool         // whether it passed all firewalls; set by send
}

// inject makes test packets appear to arrive from outside on the interface with the index ingress.
// It sends them out of the interface with the index bridge, where a temporary tc filter redirects
// them.
func inject(probes []probe, socket, bridge, ingress int) error {
	const (
		priority     = 0x6b65 // after the BridgeFilter
		senderFromIP = sourceMAC - ipHeader
	)

	place := netlink.FilterAttrs{LinkIndex: bridge, Parent: netlink.HANDLE_MIN_EGRESS, Priority: priority, Protocol: unix.ETH_P_IP}
	// An error is ignored, because a leftover filter only matches probes.
	remove := func() { _ = netlink.FilterDel(&netlink.U32{FilterAttrs: place}) }

	redirect := netlink.NewMirredAction(ingress)
	redirect.MirredAction = netlink.TCA_INGRESS_REDIR

	isProbe := netlink.TcU32Key{Off: senderFromIP, Val: binary.BigEndian.Uint32([]byte(probeMAC)), Mask: 1<<32 - 1}

	remove() // a killed process may have left its filter behind
	defer remove()

	err := netlink.FilterAdd(&netlink.U32{
		FilterAttrs: place,
		Sel:         &netlink.TcU32Sel{Flags: netlink.TC_U32_TERMINAL, Keys: []netlink.TcU32Key{isProbe}},
		Actions:     []netlink.Action{redirect},
	})
	if err != nil {
		return fmt.Errorf("add a tc filter, which needs the kernel modules cls_u32 and act_mirred: %w", err)
	}

	for _, p := range probes {
		err := unix.Sendto(socket, p.frame(), 0, &unix.SockaddrLinklayer{Ifindex: bridge, Protocol: nl.Swap16(unix.ETH_P_IP)})

		// With ENOBUFS the interface has lost its carrier, so the probe does not enter and proves nothing.
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return err
		}
	}

	return nil
}

// frame encodes the probe as an Ethernet frame with an IPv4 header (RFC 791) and a TCP header (RFC 9293).
func (p probe) frame() []byte {
	const (
		headerSize = 20
		ttl        = 2 // enough for this host, and for no router after it
		syn        = 0x02
	)

	addresses := slices.Concat(p.from.AsSlice(), p.to.Addr().AsSlice())

	ip := make([]byte, headerSize)
	ip[0] = 4<<4 | headerSize/4
	ip[3] = 2 * headerSize
	ip[8] = ttl
	ip[9] = unix.IPPROTO_TCP
	copy(ip[12:], addresses)
	binary.BigEndian.PutUint16(ip[10:], checksum(ip))

	tcp := make([]byte, headerSize)
	binary.BigEndian.PutUint16(tcp[0:], p.id)
	binary.BigEndian.PutUint16(tcp[2:], p.to.Port())
	copy(tcp[tcpSequence:], probeSequence)
	tcp[12] = headerSize / 4 << 4
	tcp[13] = syn
	tcp[14] = 0xff // the window

	pseudoHeader := append(addresses, 0, unix.IPPROTO_TCP, 0, headerSize)
	binary.BigEndian.PutUint16(tcp[16:], checksum(slices.Concat(pseudoHeader, tcp)))

	ethernet := binary.BigEndian.AppendUint16([]byte(probeMAC+probeMAC), unix.ETH_P_IP)

	return slices.Concat(ethernet, ip, tcp)
}

// checksum returns the Internet checksum (RFC 1071) of data, whose length must be even.
func checksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}

	return ^uint16(sum)
}
