package proxy

import (
	"bytes"
	"context"
	"net"
	"slices"
	"testing"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/test/support/must"
)

func unpack(data []byte) *dns.Msg {
	message := new(dns.Msg)

	return must.Get(message, message.Unpack(data))
}

func TestDNS_decodesNoRecordsOfOthers(t *testing.T) {
	server := unused().String()
	tcp := must.Get(net.Listen("tcp4", server))
	udp := must.Get(net.ListenPacket("udp4", server))

	// It returns the query as it was decoded, and a trailer that decoding would lose.
	t.Cleanup(must.Get(runDNS(t.Context(), tcp, udp, func(_ context.Context, _ origin, query *dns.Msg) []byte {
		return append(pack(query), '!')
	})))

	for _, network := range []string{"udp", "tcp"} {
		query := new(dns.Msg).SetQuestion("a.", dns.TypeA).SetEdns0(1232, false)
		query.Extra = append(query.Extra, must.Get(dns.NewRR("a. NS a.")))

		response := must.Get(new(forwarder).ask(t.Context(), network, query, server))
		if got := unpack(response); len(got.Extra) != 1 || got.IsEdns0() == nil || !bytes.HasSuffix(response, []byte("!")) {
			t.Errorf("%s: got %q", network, response)
		}

		slices.Reverse(query.Extra)

		if got := unpack(withoutRecords(pack(query))); len(got.Extra) > 0 {
			t.Errorf("got %v", got)
		}
	}
}
