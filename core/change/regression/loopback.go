package regression

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// ErrLoopback marks a firewall that keeps the programs of a host from each other.
var ErrLoopback = errors.New("the firewall drops connections within the host")

// localListener matches a socket in /proc/net/tcp that listens on 127.0.0.1, and has its port as the group. The address
// is in the byte order of amd64 and arm64.
var localListener = regexp.MustCompile(`(?m)^ *\d+: 0100007F:([0-9A-F]{4}) \S+ 0A `)

// LoopbackCheck returns the check that the firewall lets programs reach the services on 127.0.0.1, which have no other
// clients. A rule against single ports passes, because somebody has meant it. Repeat the check after all restarts.
func (h Host) LoopbackCheck() ProgramCheck {
	return ProgramCheck{Check: Check{Name: "loopback", Run: h.testLoopback}}
}

func (h Host) testLoopback(ctx context.Context) error {
	own, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return NoVerdict(err)
	}

	// This comes first, so that a good change disturbs no service.
	answer := h.dial(ctx, own.Addr().String())
	_ = own.Close() // it has accepted nothing

	if answer != refuses {
		return nil
	}

	sockets, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return NoVerdict(err)
	}

	services := Backends{}

	for _, match := range localListener.FindAllSubmatch(sockets, maxBackends) {
		port, _ := strconv.ParseUint(string(match[1]), 16, 16) // the expression admits only valid ones
		services[fmt.Sprint("127.0.0.1:", port)]++
	}

	if cut := h.only(ctx, services, refuses); len(cut) > 0 && ctx.Err() == nil {
		return fmt.Errorf("%w, so nothing reaches %s: accept the packets of the interface lo", ErrLoopback, cut)
	}

	return nil
}
