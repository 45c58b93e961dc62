// Package probe checks the health of a jail. [Network] runs a TCP or HTTP probe, a [Schedule] decides when a probe of
// any kind runs, and [All] combines the results of several probes. The main caller is the jail manager.
//
// No error quotes what the jail has sent, because the response may contain a Secret.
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

// Network runs a probe's tcpSocket or httpGet action against a jail. It returns nil if the probe has neither.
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

// TCP returns nil if the given host:port address accepts a connection.
func TCP(ctx context.Context, dial driver.DialFunc, address string) error {
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return err
	}

	return conn.Close()
}

// HTTP sends a GET request, and returns nil if the status is between 200 and get.MaxStatus. The origin argument is the
// start of the URL, such as http://10.0.0.2:80. HTTP uses no proxy and follows no redirects, because a jail could point
// a redirect at the host.
func HTTP(ctx context.Context, dial driver.DialFunc, origin string, get apijail.HTTPGetAction) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, origin+get.Path, nil)
	if err != nil {
		return err
	}

	// Claim that the request came over HTTPS. Otherwise many applications would only answer with a redirect.
	if get.Host != "" {
		req.Host = get.Host
		req.Header.Set("X-Forwarded-Proto", "https")
	}

	conn, err := dial(ctx, "tcp", req.URL.Host)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // only the response decides the result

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

// exchange sends a request, and returns the status of the final response, skipping interim 1xx responses. It avoids
// http.Transport, which would log the greeting of a server that speaks first. That greeting may contain a Secret.
func exchange(conn net.Conn, req *http.Request) (status int, err error) {
	const maxHeaderBytes = 64 << 10

	req.Close = true
	if err := req.Write(conn); err != nil {
		return 0, err
	}

	responses := bufio.NewReader(io.LimitReader(conn, maxHeaderBytes))

	for {
		res, err := http.ReadResponse(responses, req) // closing would read the whole body
		if err != nil {
			return 0, err
		}

		isInterim := res.StatusCode < http.StatusOK && res.StatusCode != http.StatusSwitchingProtocols
		if !isInterim {
			return res.StatusCode, nil
		}
	}
}

// withoutResponse replaces a parse error with a generic one, because net/http quotes the jail's response in such
// errors, and the response may contain a Secret. Network errors are returned unchanged.
func withoutResponse(err error) error {
	isNetwork := errors.As(err, new(net.Error)) // this includes the timeout
	isClosed := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)

	if isNetwork || isClosed {
		return err
	}

	return errors.New("the response is not valid HTTP")
}
