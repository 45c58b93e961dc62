package proxy

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
)

func TestDial_reservesNoPortForAllDestinations(t *testing.T) {
	server := startUpstream(t)

	conn := must.Get(dialer{source: server.Addr()}.dial(t.Context(), server, time.Minute))
	t.Cleanup(func() { _ = conn.Close() })

	must.Do(must.Get(conn.SyscallConn()).Control(func(fd uintptr) {
		if must.Get(unix.GetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT)) == 0 {
			t.Error("one busy Service can use up the ports of all others")
		}
	}))
}
