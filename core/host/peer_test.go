package host

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestPeer(t *testing.T) {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(scratch(t), "socket")})
	must.NoError(t, err)
	defer func() { must.NoError(t, l.Close()) }()
	client, err := net.DialUnix("unix", nil, l.Addr().(*net.UnixAddr))
	must.NoError(t, err)
	server, err := l.AcceptUnix()
	must.NoError(t, err)
	if uid, err := Peer(server); err != nil || uid != os.Getuid() {
		t.Errorf("user %d, %v, want %d", uid, err, os.Getuid())
	}
	must.NoError(t, client.Close())
	must.NoError(t, server.Close())
	if _, err := Peer(server); err == nil {
		t.Error("a closed socket has a peer")
	}
}
