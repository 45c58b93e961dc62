// Package probe checks the health of a jail over the network, and schedules probes of all kinds. No error quotes what
// the jail has sent, because that may be a Secret.
package probe

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// Network runs the tcpSocket or the httpGet of a probe, if it has one.
func Network(ctx context.Context, dial driver.DialFunc, jail netip.Addr, check *apijail.Probe) error {
	address := func(port int) string { return netip.AddrPortFrom(jail, uint16(port)).String() }

	switch {
	case check.HTTPGet != nil:
		return HTTP(ctx, dial, "http://"+address(check.HTTPGet.Port), *check.HTTPGet)
	case check.TCPSocket != nil:
		return TCP(ctx, dial, address(check.TCPSocket.Port))
	default:
		return nil
	}
}

// TCP succeeds if an address, with its port, accepts a connection.
func TCP(ctx context.Context, dial driver.DialFunc, address string) error {
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return err
	}

	return conn.Close()
}

// HTTP succeeds for a status from 200 to that of get. It uses no proxy and
// follows no redirect, which a jail could point at the host.
func HTTP(ctx context.Context, dial driver.DialFunc, origin string, get apijail.HTTPGetAction) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, origin+get.Path, nil)
	if err != nil {
		return err
	}

	// Many applications only redirect a request that has not come over HTTPS.
	if get.Host != "" {
		req.Host = get.Host
		req.Header.Set("X-Forwarded-Proto", "https")
	}

	conn, err := dial(ctx, "tcp", req.URL.Host)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // the answer decides

	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	status, err := exchange(conn, req)
	if err != nil {
		return cmp.Or(ctx.Err(), withoutResponse(err))
	}

	if status < http.StatusOK || status > cmp.Or(get.MaxStatus, apijail.DefaultMaxStatus) {
		return fmt.Errorf("HTTP status %d", status)
	}

	return nil
}

// exchange sends a request, and returns the status of its final response. An http.Transport would log the
// greeting of a server that speaks first, which may hold a Secret.
func exchange(conn net.Conn, req *http.Request) (status int, err error) {
	const maxHeaderBytes = 64 << 10

	req.Close = true
	if err := req.Write(conn); err != nil {
		return 0, err
	}

	responses := bufio.NewReader(io.LimitReader(conn, maxHeaderBytes))

	for {
		res, err := http.ReadResponse(responses, req) //nolint:bodyclose // that would read the whole body
		if err != nil {
			return 0, err
		}

		isInterim := res.StatusCode < http.StatusOK && res.StatusCode != http.StatusSwitchingProtocols
		if !isInterim {
			return res.StatusCode, nil
		}
	}
}

// withoutResponse replaces the errors in which net/http quotes what a jail has sent. That may be a Secret.
func withoutResponse(err error) error {
	isNetwork := errors.As(err, new(net.Error)) // this includes the timeout
	isClosed := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)

	if isNetwork || isClosed {
		return err
	}

	return errors.New("the response is not valid HTTP")
}
