package agent

import (
	"log/slog"
	"net"
	"net/netip"
	"testing"
)

func TestListenAsNode_onATakenPort(t *testing.T) {
	squatter, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = squatter.Close() })

	for _, isMember := range []bool{false, true} {
		listener, err := listenAsNode(netip.MustParseAddrPort(squatter.Addr().String()), isMember, slog.New(slog.DiscardHandler))
		if err == nil {
			err = listener.Close()
		}

		if (err == nil) != isMember {
			t.Errorf("member %t: got %v", isMember, err)
		}
	}
}
