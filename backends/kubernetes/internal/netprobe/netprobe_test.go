package netprobe

import (
	"net"
	"os"
	"strings"
	"testing"
)

func TestConnect_neverFallsBackToTheHost(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	address := listener.Addr().String()

	for _, network := range []Network{Own, os.DevNull, Network(t.TempDir() + "/missing")} {
		if err := network.Connect(t.Context(), address); (err == nil) != (network == Own) {
			t.Errorf("from %q: got %v", network, err)
		}
	}

	if Own.Connect(t.Context(), strings.Replace(address, "127.0.0.1", "localhost", 1)) == nil {
		t.Error("it has resolved a name")
	}
}
