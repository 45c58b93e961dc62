package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/must"
)

// unused returns a free port on an address that other tests do not use.
func unused() netip.AddrPort {
	l := must.Get(net.Listen("tcp4", map[bool]string{true: "127.0.76.20:0", false: "127.0.0.1:0"}[runtime.GOOS == "linux"]))
	return must.Get(netip.MustParseAddrPort(l.Addr().String()), l.Close())
}

// startReplica returns the address of one that responds only after the client's half-close.
func startReplica(t *testing.T, name string) netip.AddrPort {
	l := must.Get(net.Listen("tcp4", "127.0.0.1:0"))
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}

			go func() {
				_, _ = io.Copy(io.Discard, conn)
				_, _ = io.WriteString(conn, name)
				_ = conn.Close()
			}()
		}
	}()
	return netip.MustParseAddrPort(l.Addr().String())
}

func TestRelay(t *testing.T) {
	var p Proxy
	vip, a, b, down := unused(), startReplica(t, "a"), startReplica(t, "b"), netip.MustParseAddrPort("127.0.0.1:1")
	for want, replicas := range map[string][]netip.AddrPort{"abab": {a, b}, "bbbb": {down, b}, "": nil} {
		errs := must.Get(p.Update(t.Context(), Config{Services: map[string]clusterapi.Endpoints{"web": {VIP: vip, Replicas: replicas}, "taken": {VIP: a}}}))
		if errs["web"] != "" || errs["taken"] == "" {
			t.Fatal(errs)
		}
		got := ""
		for range 4 {
			conn := must.Get(net.DialTCP("tcp4", nil, net.TCPAddrFromAddrPort(vip)))
			must.Do(errors.Join(conn.SetDeadline(time.Now().Add(10*time.Second)), conn.CloseWrite()))
			got += string(must.Get(io.ReadAll(conn)))
			_ = conn.Close()
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	p.Release(t.Context())
	if _, err := net.Dial("tcp4", vip.String()); err == nil {
		t.Error("a deleted service accepts connections")
	}
}

func TestDNS(t *testing.T) {
	p := Proxy{config: Config{Services: map[string]clusterapi.Endpoints{"web": {VIP: netip.MustParseAddrPort("10.79.0.9:80")}}}}
	var forwarded atomic.Int32
	upstream := unused()
	defer must.Get(new(Proxy).serveDNS(t.Context(), upstream, func() []string { forwarded.Add(1); return nil }))()
	address := unused()
	defer must.Get(p.serveDNS(t.Context(), address, func() []string { return []string{upstream.String()} }))()
	for _, network := range []string{"udp", "tcp"} {
		resolver := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return net.Dial(network, address.String()) }}
		for name, want := range map[string]string{"Web.svc.keel.": "[10.79.0.9]", "db.svc.keel.": "no such host", "example.org.": "server misbehaving"} {
			got := fmt.Sprint(resolver.LookupHost(t.Context(), name))
			if n := forwarded.Swap(0); !strings.Contains(got, want) || (n > 0) != (name == "example.org.") {
				t.Errorf("%s over %s: got %s after %d upstream queries, want %s", name, network, got, n, want)
			}
		}
	}
}

func web(vip netip.AddrPort, replicas ...netip.AddrPort) Config {
	return Config{Services: map[string]clusterapi.Endpoints{"web": {VIP: vip, Replicas: replicas}}}
}

func connect(t *testing.T, vip netip.AddrPort) *net.TCPConn {
	conn := must.Get(net.DialTCP("tcp4", nil, net.TCPAddrFromAddrPort(vip)))
	t.Cleanup(func() { _ = conn.Close() })
	return must.Get(conn, conn.SetDeadline(time.Now().Add(time.Minute)))
}

func TestProcess_keepsConnectionsAcrossAnUpgrade(t *testing.T) {
	vip, exited, starts := unused(), make(chan error, 3), 0
	p := Process{Socket: t.TempDir() + "/s", Output: func() string { return "" }}
	p.Start = func(ctx context.Context) error {
		starts++
		go func(p Process) {
			exited <- Run(ctx, p.Socket, p.Version, func() (net.Listener, error) { return net.Listen("unix", p.Socket) })
		}(p)
		return nil
	}
	finish := func(conn *net.TCPConn) string { return string(must.Get(io.ReadAll(must.Get(conn, conn.CloseWrite())))) }
	var open []*net.TCPConn
	for i, version := range []string{"v1", "v1", "v2"} {
		p.Version = version
		if problems := must.Get(p.Update(t.Context(), web(vip, startReplica(t, strconv.Itoa(i))))); len(problems) > 0 {
			t.Fatal(problems)
		}
		open = append(open, connect(t, vip))
		if got := finish(connect(t, vip)); got != strconv.Itoa(i) {
			t.Errorf("configuration %d: reached %q", i, got)
		}
	}
	if p.Stop(t.Context()); starts != 2 || len(exited) > 0 {
		t.Fatalf("%d processes started and %d exited, want 2 and 0", starts, len(exited))
	}
	for i, conn := range open {
		if finish(conn) == "" {
			t.Errorf("connection %d was dropped", i)
		}
	}
	must.Do(errors.Join(<-exited, <-exited))
}

func TestRelay_passesOnDataAndResets(t *testing.T) {
	var p Proxy
	vip, l := unused(), must.Get(net.Listen("tcp4", "127.0.0.1:0"))
	t.Cleanup(func() { _ = l.Close() })
	must.Get(p.Update(t.Context(), web(vip, netip.MustParseAddrPort(l.Addr().String()))))
	defer p.Release(t.Context())
	for _, size := range []int{1, 1 << 20} {
		client, server := connect(t, vip), must.Get(l.Accept()).(*net.TCPConn)
		want := bytes.Repeat([]byte("abc"), size)
		got := make([]byte, len(want))
		go func() { _, _ = server.Write(want) }()
		if must.Get(io.ReadFull(client, got)); !bytes.Equal(got, want) {
			t.Errorf("%d bytes were changed", len(want))
		}
		must.Do(errors.Join(server.SetLinger(0), server.Close()))
		if _, err := client.Read(got); !strings.Contains(fmt.Sprint(err), "reset") {
			t.Errorf("after %d bytes and a reset: %v", len(want), err)
		}
	}
}

func TestDNS_resolvesServicesDuringAnUpstreamOutage(t *testing.T) {
	p, address, forwarded := Proxy{config: web(netip.MustParseAddrPort("10.79.0.9:80"))}, unused(), make(chan struct{}, 2*maxForwarded)
	defer must.Get(p.serveDNS(t.Context(), address, func() []string {
		forwarded <- struct{}{}
		<-t.Context().Done()
		return nil
	}))()
	query := func(name string) []byte {
		m := dnsmessage.Message{Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(name), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}}}
		return must.Get(m.Pack())
	}
	conn := must.Get(net.Dial("udp4", address.String()))
	t.Cleanup(func() { _ = conn.Close() })
	for range maxForwarded {
		must.Get(conn.Write(query("example.org.")))
		<-forwarded
	}
	must.Do(conn.SetDeadline(time.Now().Add(10 * time.Second)))
	for name, want := range map[string]dnsmessage.RCode{"example.org.": dnsmessage.RCodeServerFailure, "web.svc.keel.": dnsmessage.RCodeSuccess} {
		must.Get(conn.Write(query(name)))
		var m dnsmessage.Message
		response := make([]byte, maxPacket)
		if n, err := conn.Read(response); err != nil || m.Unpack(response[:n]) != nil || m.RCode != want {
			t.Fatalf("%s: got %v, %v, want %v", name, m.RCode, err, want)
		}
	}
}

// An answer of this size fits into a plain UDP response only with compressed names.
func TestDNS_forwardsOverTheClientsTransport(t *testing.T) {
	const name, records = "a-long-name.of-some-service.example.org.", 25

	upstream := unused().String()
	answer := dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetReply(query)
		response.Compress = true
		response.Authoritative = w.LocalAddr().Network() == "tcp"
		for i := range records {
			response.Answer = append(response.Answer, must.Get(dns.NewRR(fmt.Sprint(name, " A 192.0.2.", i))))
		}
		_ = w.WriteMsg(response)
	})
	for _, network := range []string{"udp", "tcp"} {
		server := &dns.Server{Handler: answer}
		if network == "udp" {
			server.PacketConn = must.Get(net.ListenPacket("udp4", upstream))
		} else {
			server.Listener = must.Get(net.Listen("tcp4", upstream))
		}
		must.Do(startServer(server))
		t.Cleanup(func() { _ = server.Shutdown() })
	}

	p := Proxy{config: web(netip.MustParseAddrPort("10.79.0.9:80"))}
	address := unused()
	for _, network := range []string{"udp", "tcp"} { // the second round needs the address again
		stop := must.Get(p.serveDNS(t.Context(), address, func() []string { return []string{"127.0.0.1:1", upstream} }))
		ask := func(name string, kind uint16) *dns.Msg {
			client := dns.Client{Net: network, Timeout: time.Minute}
			response, _, err := client.Exchange(new(dns.Msg).SetQuestion(name, kind), address.String())

			return must.Get(response, err)
		}

		if got := ask(name, dns.TypeA); len(got.Answer) != records || got.Authoritative != (network == "tcp") {
			t.Errorf("%s: forwarded: %v", network, got)
		}
		if got := ask("Web.svc.keel.", dns.TypeA); len(got.Answer) != 1 || dns.Field(got.Answer[0], 1) != "10.79.0.9" {
			t.Errorf("%s: a service: %v", network, got)
		}
		if got := ask("web.svc.keel.", dns.TypeAAAA); got.Rcode != dns.RcodeSuccess || len(got.Answer) != 0 {
			t.Errorf("%s: another type: %v", network, got)
		}
		if got := ask("typo.svc.keel.", dns.TypeA); got.Rcode != dns.RcodeNameError {
			t.Errorf("%s: a missing service: %v", network, got)
		}
		stop()
	}
}

func TestRelay_retriesOnAnotherNode(t *testing.T) {
	var p Proxy
	defer p.Release(t.Context())
	vip := unused()
	must.Get(p.Update(t.Context(), web(vip, netip.MustParseAddrPort("127.0.1.2:1"), netip.MustParseAddrPort("127.0.1.3:1"), startReplica(t, "a"))))
	conn := connect(t, vip)
	must.Do(conn.CloseWrite())
	if got, err := io.ReadAll(conn); string(got) != "a" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestRelay_avoidsAReplicaUntilItAcceptsAgain(t *testing.T) {
	var p Proxy
	defer p.Release(t.Context())

	vip := unused()
	preferred := unused()
	standby := startReplica(t, "standby")

	endpoints := clusterapi.Endpoints{VIP: vip, Replicas: []netip.AddrPort{preferred}, Standby: []netip.AddrPort{standby}}
	must.Get(p.Update(t.Context(), Config{Services: map[string]clusterapi.Endpoints{"web": endpoints}}))

	reach := func() string {
		conn := connect(t, vip)
		must.Do(conn.CloseWrite())

		return string(must.Get(io.ReadAll(conn)))
	}

	if got := reach(); got != "standby" {
		t.Fatalf("reached %q", got)
	}

	if next := (*p.listeners[vip].targets.Load())[0].choose(0, nil); next.address != standby {
		t.Errorf("the next connection would try %s first", next.address)
	}

	server := httptest.NewUnstartedServer(nil) // it closes a connection without a request
	server.Listener = must.Get(net.Listen("tcp4", preferred.String()))
	server.Start()
	defer server.Close()

	poll := wait.Poll{Interval: 20 * time.Millisecond, Timeout: time.Minute}
	must.Do(poll.Until(t.Context(), func() (bool, error) { return reach() != "standby", nil }))
}

func TestKernelPath(t *testing.T) {
	vip := netip.MustParseAddrPort("10.79.0.9:80")
	good := startReplica(t, "good")
	refusing := netip.MustParseAddrPort("127.0.1.2:2")
	standby := netip.MustParseAddrPort("127.0.1.3:2")

	now := time.Now()
	path := NewKernelPath(netip.Addr{}, func() time.Time { return now }, func() {})

	expect := func(service clusterapi.Endpoints, replicas, draining []netip.AddrPort) {
		t.Helper()

		got := path.Route([]clusterapi.Endpoints{service})[vip.Addr()]
		if !slices.Equal(got.Replicas, replicas) || !slices.Equal(got.Draining, draining) {
			t.Errorf("got %v and %v, want %v and %v", got.Replicas, got.Draining, replicas, draining)
		}
	}

	service := clusterapi.Endpoints{VIP: vip, Replicas: []netip.AddrPort{good, refusing}, Standby: []netip.AddrPort{standby}}
	expect(service, service.Replicas, service.Standby)

	for _, replica := range path.all() {
		path.probe(t.Context(), replica)
	}

	expect(service, []netip.AddrPort{good}, []netip.AddrPort{refusing, standby})

	service.Replicas = nil
	expect(service, nil, []netip.AddrPort{good, refusing, standby})

	now = now.Add(drainTimeout)
	expect(service, nil, []netip.AddrPort{standby})
}
