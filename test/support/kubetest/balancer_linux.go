package kubetest

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
)

// A balancer is the load balancer in front of a cluster's API servers. Like the HAProxy of kubeadm's documentation,
// it passes TCP connections to the servers whose health check passes.
type balancer struct {
	network *machine.Switch
	servers []*apiServer
}

type apiServer struct {
	address string
	// up is done once a health check has failed, which closes the server's connections.
	up atomic.Pointer[context.Context]
}

// startBalancer serves APIEndpoint for the first nodes.
func (c *Cluster) startBalancer(t testing.TB, nodes int) {
	t.Helper()

	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context())) // other cleanups still connect
	t.Cleanup(stop)

	listener, err := c.Switch.Listen(APIEndpoint)
	must.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	b := balancer{network: c.Switch}

	for i := range nodes {
		server := &apiServer{address: net.JoinHostPort(nodeIP(i+1), APIPort)}
		server.up.Store(&ctx)
		b.servers = append(b.servers, server)

		if nodes > 1 { // clients of the only server see it start
			go server.check(ctx, c.DirectClient(t))
		}
	}

	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}

			go b.relay(conn)
		}
	}()
}

// DirectClient returns an administrator's client for the address of any API server. Each request has a new connection.
func (c *Cluster) DirectClient(t testing.TB) *http.Client {
	t.Helper()

	config, err := rest.TLSConfigFor(c.Admin())
	must.NoError(t, err)

	return &http.Client{Transport: &http.Transport{TLSClientConfig: config, DialContext: c.Switch.DialContext, DisableKeepAlives: true}}
}

func (s *apiServer) check(ctx context.Context, client *http.Client) {
	isReady := func() bool { return get(ctx, client, "https://"+s.address+"/readyz") == nil }
	poll := wait.Poll{Interval: time.Second}

	for ctx.Err() == nil {
		up, down := context.WithCancel(ctx)
		s.up.Store(&up)

		_ = poll.Until(ctx, func() (bool, error) { return !isReady(), nil })
		down()
		_ = poll.Until(ctx, func() (bool, error) { return isReady(), nil })
	}
}

func (b balancer) relay(client net.Conn) {
	defer func() { _ = client.Close() }()

	for _, server := range b.servers {
		up := *server.up.Load()

		conn, err := b.network.DialContext(up, "tcp", server.address)
		if err != nil {
			continue
		}

		defer context.AfterFunc(up, func() { _ = conn.Close() })()

		go func() {
			_, _ = io.Copy(conn, client)
			_ = conn.Close()
		}()

		_, _ = io.Copy(client, conn)

		return
	}
}
