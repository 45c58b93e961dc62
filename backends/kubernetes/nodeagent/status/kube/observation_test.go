package kube

import (
	"net"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestConnect_revealsNothingOnLoopback(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	result := connect(t.Context(), v1alpha1.ConnectionRequest{Addresses: []string{listener.Addr().String()}})
	if result.Connections[0] != v1alpha1.OutcomeFailed {
		t.Errorf("got %+v", result)
	}
}
