package proxy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv6"

	"github.com/tlspu/keel/backends/jail/driver"
)

const (
	portDialTimeout = 10 * time.Second

	// A UDP client keeps its socket towards the jail until both have been idle for flowTimeout, as in Docker.
	flowTimeout = 90 * time.Second
	maxFlows    = 256
	maxDatagram = 64 << 10
)

// servePort relays a published port until stop is called.
func servePort(ctx context.Context, port driver.PortRelay, relays *sync.WaitGroup) (stop func(), err error) {
	if port.Protocol == "udp" {
		return serveUDP(port)
	}

	socket, err := net.ListenTCP(port.Network(), net.TCPAddrFromAddrPort(port.Listen))
	if err != nil {
		return nil, err
	}

	var shared buffers

	relay := func(ctx context.Context, client *net.TCPConn, _ int) {
		server, err := (&net.Dialer{Timeout: portDialTimeout}).DialContext(ctx, "tcp4", port.Target.String())
		if err != nil {
			reset(client)
			return
		}

		shared.join(client, server.(*net.TCPConn))
	}

	relays.Go(func() { acceptAll(ctx, socket, relay) })

	return func() { _ = socket.Close() }, nil
}

// A udpRelay has one flow for each recent client. Only the goroutine of run uses the map.
type udpRelay struct {
	socket *net.UDPConn
	target netip.AddrPort

	flows     map[string]*udpFlow
	datagrams uint64
}

type udpFlow struct {
	*net.UDPConn

	lastUsed uint64 // in udpRelay.datagrams
}

func serveUDP(port driver.PortRelay) (stop func(), err error) {
	socket, err := net.ListenUDP(port.Network(), net.UDPAddrFromAddrPort(port.Listen))
	if err != nil {
		return nil, err
	}

	// A reply must come from the address that the client has used. The sessions of package dns see to that.
	if port.Listen.Addr().IsUnspecified() {
		if err := ipv6.NewPacketConn(socket).SetControlMessage(ipv6.FlagDst, true); err != nil {
			return nil, errors.Join(err, socket.Close())
		}
	}

	relay := &udpRelay{socket: socket, target: port.Target, flows: map[string]*udpFlow{}}
	go relay.run()

	return func() { _ = socket.Close() }, nil
}

func (r *udpRelay) run() {
	data := make([]byte, maxDatagram)

	for {
		size, client, err := dns.ReadFromSessionUDP(r.socket, data)
		if errors.Is(err, net.ErrClosed) {
			break
		}

		if err == nil {
			r.send(client, data[:size])
		}
	}

	for _, flow := range r.flows {
		_ = flow.Close()
	}
}

// send drops the datagram after an error, as a router would.
func (r *udpRelay) send(client *dns.SessionUDP, datagram []byte) {
	key := client.RemoteAddr().String()

	flow := r.flows[key]
	if flow == nil || flow.extend() != nil {
		conn, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(r.target))
		if err != nil {
			return
		}

		r.makeRoom()

		flow = &udpFlow{UDPConn: conn}
		r.flows[key] = flow

		go r.reply(flow, client)
	}

	r.datagrams++
	flow.lastUsed = r.datagrams

	_, _ = flow.Write(datagram)
}

// makeRoom ends the flow that was used least recently, if there are too many.
func (r *udpRelay) makeRoom() {
	if len(r.flows) < maxFlows {
		return
	}

	oldest := slices.MinFunc(slices.Collect(maps.Keys(r.flows)), func(a, b string) int {
		return cmp.Compare(r.flows[a].lastUsed, r.flows[b].lastUsed)
	})

	_ = r.flows[oldest].Close()
	delete(r.flows, oldest)
}

func (r *udpRelay) reply(flow *udpFlow, client *dns.SessionUDP) {
	defer flow.Close() //nolint:errcheck // nothing is buffered

	data := make([]byte, maxDatagram)

	for flow.extend() == nil {
		size, err := flow.Read(data)
		if err != nil {
			return
		}

		_, _ = dns.WriteToSessionUDP(r.socket, data[:size], client)
	}
}

// extend fails if the flow has ended.
func (f *udpFlow) extend() error {
	return f.SetReadDeadline(time.Now().Add(flowTimeout)) //nolint:forbidigo // deadlines follow the real clock
}
