package transaction

import (
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/command"
)

const (
	liveBackend = "fastcgi_pass unix:/a;"
	deadBackend = "fastcgi_pass unix:/b;"
)

// newProxyHost returns a host whose nginx uses the only socket that listens.
func newProxyHost(t *testing.T, o Options) *webHost {
	h := newWebHost(t, o)
	h.Write(site, liveBackend)

	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", h.Root+"/a")
	h.Must(err)

	t.Cleanup(func() { _ = l.Close() })

	h.OnCommand = func(c command.Cmd) ([]byte, error) {
		if strings.Contains(c.String(), "nginx -T") {
			return []byte(h.Read(site)), nil
		}

		return nil, nil
	}

	return h
}

func TestProxy_agent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newProxyHost(t, Options{Agent: true})
		outages := 0

		for range 2 {
			h.ExpectError(h.apply(webDocument{path: site, content: deadBackend, restart: func() error {
				outages++
				return nil
			}}), "rolled back: the new backend /b accepts no connection")
		}

		h.Expect(site, liveBackend)

		if outages != 1 {
			t.Errorf("the agent has caused %d outages", outages)
		}
	})
}

func TestProxy_killed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newProxyHost(t, Options{})
		answers := h.OnCommand

		h.ExpectError(h.apply(webDocument{path: site, content: deadBackend, then: func() error {
			h.OnCommand = func(command.Cmd) ([]byte, error) { return nil, interrupted() }
			return interrupted()
		}}), "canceled")

		h.Expect(site, deadBackend)
		h.OnCommand = answers

		h.ExpectError(h.apply(webDocument{path: site, content: deadBackend}), "rolled back: the new backend")
		h.Expect(site, liveBackend)
	})
}

func TestProxy_secret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newProxyHost(t, Options{})

		h.Must(h.apply(webDocument{doc: history.Document{Sensitive: true}, path: otherSite, content: "a"}))
		h.ExpectError(h.apply(webDocument{path: site, content: deadBackend}), "rolled back: nginx.service would use a backend")
	})
}
