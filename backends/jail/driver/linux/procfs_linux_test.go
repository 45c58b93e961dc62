package linux

import (
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestIsConnectedTo(t *testing.T) {
	peer := netip.MustParseAddr("127.43.2.1")

	listener := must.Get(net.Listen("tcp4", peer.String()+":0"))
	defer listener.Close() //nolint:errcheck // nothing was written

	if must.Get(isConnectedTo(os.Getpid(), peer)) {
		t.Error("a listener counts as a connection")
	}

	conn := must.Get(net.Dial("tcp4", listener.Addr().String()))
	if !must.Get(isConnectedTo(os.Getpid(), peer)) {
		t.Error("the open connection was not found")
	}

	must.NoError(t, conn.Close())

	if must.Get(isConnectedTo(os.Getpid(), peer)) {
		t.Error("a closed connection still counts")
	}
}

func TestAvailableMemory(t *testing.T) {
	if available := must.Get(availableMemory()); available < 1<<20 {
		t.Errorf("got %d bytes", available)
	}
}
