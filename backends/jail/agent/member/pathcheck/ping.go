package pathcheck

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

const (
	pingTimeout = time.Second
	ethernetMTU = 1500
	headerSize  = ipv4.HeaderLen + 8 // the IPv4 header plus the ICMP header
)

// ping sends all echoes at once, and returns the set of echoes that were answered within pingTimeout.
func ping(ctx context.Context, source netip.Addr, echoes []echo) (answered map[echo]bool, err error) {
	if len(echoes) == 0 {
		return nil, nil
	}

	socket, err := net.ListenIP("ip4:icmp", &net.IPAddr{IP: source.AsSlice()})
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = socket.Close() })

	token := []byte(rand.Text())
	padded := make([]byte, max(jailMTU()-headerSize, len(token)))
	copy(padded, token)

	for i, e := range echoes {
		body := &icmp.Echo{ID: int(binary.BigEndian.Uint16(token)), Seq: i, Data: token}
		if e.large {
			body.Data = padded
		}

		packet, _ := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: body}).Marshal(nil) // cannot fail for this type
		_, _ = socket.WriteToIP(packet, &net.IPAddr{IP: e.to.AsSlice()})               // an error shows as no answer
	}

	return collect(socket, echoes, token), nil
}

// collect reads replies until all echoes are answered or the socket is closed.
func collect(socket *net.IPConn, echoes []echo, token []byte) map[echo]bool {
	answered := map[echo]bool{}
	buffer := make([]byte, ethernetMTU)

	for len(answered) < len(echoes) {
		size, from, err := socket.ReadFromIP(buffer)
		if err != nil {
			break
		}

		message, err := icmp.ParseMessage(ipv4.ICMPTypeEchoReply.Protocol(), buffer[:size])
		if err != nil || message.Type != ipv4.ICMPTypeEchoReply {
			continue
		}

		reply := message.Body.(*icmp.Echo)

		isOurs := reply.Seq < len(echoes) && bytes.HasPrefix(reply.Data, token)
		if isOurs && from.IP.Equal(echoes[reply.Seq].to.AsSlice()) {
			answered[echoes[reply.Seq]] = true
		}
	}

	return answered
}

// jailMTU returns the MTU of the jails' bridge, up to the MTU of Ethernet. It reads sysfs, because package net would
// list the interfaces of all jails.
func jailMTU() int {
	text, _ := os.ReadFile("/sys/class/net/" + apijail.DefaultBridge + "/mtu")
	mtu, _ := strconv.Atoi(strings.TrimSpace(string(text)))

	// FreeBSD has no sysfs, and its bridges keep the MTU of Ethernet, so use the MTU of the tunnel.
	if mtu == 0 {
		if tunnel, err := net.InterfaceByName(driver.TunnelInterface); err == nil {
			mtu = tunnel.MTU
		}
	}

	// Overestimating is harmless. A packet that is too large is fragmented, and its first fragment fills the MTU.
	return min(cmp.Or(mtu, ethernetMTU), ethernetMTU)
}

// hasRoute reports whether the host has a route to an address. It connects a UDP socket, which sends no packet.
func hasRoute(address netip.Addr) bool {
	socket, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(address, clusterapi.TunnelPort)))

	return err == nil && socket.Close() == nil
}
