package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"testing"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/test/support/must"
)

// After an upgrade, the new process takes over with these messages from one of an earlier release.
func TestSocketPassing_keepsItsKeys(t *testing.T) {
	const (
		release  = `{"release":true}`
		released = `{"version":"v1","digest":"00","problems":{"db":"port in use"},"released":{` +
			`"services":{"web":{"vip":"10.79.0.9:80","replicas":["10.78.1.2:80"]}},` +
			`"dns":"10.79.0.1:53","gateway":"10.78.1.1/24"}}`
	)

	for message, into := range map[string]any{release: new(request), released: new(response)} {
		must.Do(json.Unmarshal([]byte(message), into))

		if got := string(must.Get(json.Marshal(into))); got != message {
			t.Errorf("got  %s\nwant %s", got, message)
		}
	}
}

func freeAddress() netip.AddrPort {
	listener := must.Get(net.Listen("tcp4", "127.0.0.1:0"))
	defer listener.Close() //nolint:errcheck // it only found a port

	return addressOf(listener.Addr())
}

// greet answers each connection with hello, until the end of the test.
func greet(t *testing.T) netip.AddrPort {
	listener := must.Get(net.Listen("tcp4", "127.0.0.1:0"))
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = io.WriteString(conn, "hello")
			_ = conn.Close()
		}
	}()

	return addressOf(listener.Addr())
}

func expectGreeting(address netip.AddrPort) error {
	conn, err := net.Dial("tcp4", address.String())
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // read-only

	if text, err := io.ReadAll(conn); string(text) != "hello" {
		return fmt.Errorf("got %q: %w", text, err)
	}

	return nil
}

func TestSocketPassing_refusesNoConnection(t *testing.T) {
	const upgrades = 10

	replica := greet(t)
	port := freeAddress().Port()
	config := Config{DNS: freeAddress(), Services: map[string]clusterapi.Endpoints{}}

	// They need more than one message.
	for i := range socketsPerMessage + 20 {
		vip := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}), port)
		config.Services[fmt.Sprint("web", i)] = clusterapi.Endpoints{VIP: vip, Replicas: []netip.AddrPort{replica}}
	}

	var running sync.WaitGroup
	t.Cleanup(running.Wait)

	socket := t.TempDir() + "/socket"
	listen := func() (net.Listener, error) { return net.Listen("unix", socket) }

	upgrade := func(version string) {
		start := func(context.Context) error {
			running.Go(func() { must.Do(Run(t.Context(), socket, version, listen)) })
			return nil
		}

		process := Process{Socket: socket, Version: version, Start: start, Output: func() string { return "" }}
		if problems := must.Get(process.Update(t.Context(), config)); len(problems) > 0 {
			t.Fatal(problems)
		}
	}

	upgrade("first")

	upgrading, done := context.WithCancel(t.Context())

	var client sync.WaitGroup
	defer client.Wait()
	defer done()

	client.Go(func() {
		for i := 0; upgrading.Err() == nil; i++ {
			if err := expectGreeting(config.Services[fmt.Sprint("web", i%len(config.Services))].VIP); err != nil {
				t.Error(err)
				return
			}
		}
	})

	for i := range upgrades {
		upgrade(fmt.Sprint(i))
	}

	if _, err := dns.Exchange(new(dns.Msg).SetQuestion("web0.svc.keel.", dns.TypeA), config.DNS.String()); err != nil {
		t.Error(err)
	}
}
