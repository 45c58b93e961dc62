package proxy

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/time/rate"
)

func TestJailResolver_pacesBothProtocols(t *testing.T) {
	const queries = 5

	tcp, tcpErr := net.Listen("tcp4", "127.0.0.1:0")
	udp, udpErr := net.ListenPacket("udp4", "127.0.0.1:0")

	if err := errors.Join(tcpErr, udpErr); err != nil {
		t.Fatal(err)
	}

	limiter := rate.NewLimiter(rate.Every(time.Hour), 100)
	resolver := &jailResolver{upstream: func() []string { return nil }}

	stop, err := resolver.serve(t.Context(), tcp, udp, limiter)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()

	for _, address := range []net.Addr{tcp.Addr(), udp.LocalAddr()} {
		before := limiter.Tokens()
		client := dns.Client{Net: address.Network(), Timeout: time.Minute}

		for range queries {
			if _, _, err := client.Exchange(new(dns.Msg).SetQuestion("db.", dns.TypeA), address.String()); err != nil {
				t.Fatal(err)
			}
		}

		// The next read of UDP is paid in advance.
		if used := before - limiter.Tokens(); used < queries-2 {
			t.Errorf("%s has used %.0f tokens", address.Network(), used)
		}
	}
}
