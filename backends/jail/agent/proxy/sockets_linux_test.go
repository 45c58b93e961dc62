package proxy

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestDial_reservesNoPortForAllDestinations(t *testing.T) {
	server := startUpstream(t)

	conn := must(dialer{source: server.Addr()}.dial(t.Context(), server, time.Minute))
	t.Cleanup(func() { _ = conn.Close() })

	must(0, must(conn.SyscallConn()).Control(func(fd uintptr) {
		if must(unix.GetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT)) == 0 {
			t.Error("one busy Service can use up the ports of all others")
		}
	}))
}
