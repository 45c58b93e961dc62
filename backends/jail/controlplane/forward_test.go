package controlplane

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func TestNodeError_isNeitherSuccessNorStandby(t *testing.T) {
	for status, want := range map[jailapi.Reason]jailapi.Reason{400: 400, 404: 404, 202: 502, 503: 502} {
		if got := jailapi.ReasonOf(nodeError("a", status.Errorf("no"))); got != want {
			t.Errorf("%d: got %d, want %d", status, got, want)
		}
	}
}

// echoNode joins as the node x, whose agent answers each request with its method and path.
func (f *fixture) echoNode(serving func(own pki.Credentials) pki.Credentials) {
	f.joinNode(serving, func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(r.Method + " " + r.URL.Path)
	})
}

// joinNode returns a function that sends a heartbeat of the node x.
func (f *fixture) joinNode(serving func(own pki.Credentials) pki.Credentials, handler http.HandlerFunc) func(images ...string) {
	client, address := f.serveAsNode(serving, handler)

	return func(images ...string) {
		report := &clusterapi.Report{Images: images, Capacity: clusterapi.Resources{CPU: 1600, Memory: 16 << 30}}
		beat := clusterapi.Heartbeat{Capability: 1, Address: address, Report: report}

		must.Do(client.Call(f.Context(), jailapi.PostHeartbeat, "x", beat, new(any)))
	}
}

// serveAsNode joins as the node x, with handler as its agent. It returns the node's client and the agent's address.
func (f *fixture) serveAsNode(serving func(own pki.Credentials) pki.Credentials, handler http.HandlerFunc) (*clusterclient.Client, netip.AddrPort) {
	agent := httptest.NewUnstartedServer(handler)

	address := netip.MustParseAddrPort(agent.Listener.Addr().String())
	token := must.Get(f.newToken(f.term.Load(), "", clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour}))
	joined := must.Get(clusterclient.Join(f.Context(), f.TempDir()+"/x", f.settings.Advertise, token, "x", clusterapi.NodeInfo{Address: address}))

	agent.TLS = pki.ServerTLS(func() pki.Credentials { return serving(joined.Credentials) })
	agent.StartTLS()
	f.Cleanup(agent.Close)

	return f.client(joined.Credentials), address
}

func TestApply_waitsUntilAnImportedImageIsReported(t *testing.T) {
	const image = "localhost/app:1"

	f := start(t)
	resolved := make(chan struct{}, 1)

	beat := f.joinNode(func(own pki.Credentials) pki.Credentials { return own }, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(clusterapi.Image{Ref: image, Local: image})
		resolved <- struct{}{}
	})

	beat()
	f.eventually(func() error { return f.metric(`keel_cluster_nodes{status="Alive"} 1`) })

	doc := jailDoc("web", "")
	doc.Spec.Image = image

	applied := make(chan error, 1)
	go func() { applied <- f.operator.Call(t.Context(), jailapi.PutJail, "web", doc, new(any)) }()

	select {
	case err := <-applied:
		t.Fatalf("before the report: got %v", err)
	case <-time.After(300 * time.Millisecond):
	}

	<-resolved
	beat(image)

	if err := <-applied; err != nil {
		t.Error(err)
	}
}

func TestForward_followsTheTable(t *testing.T) {
	f := start(t)
	f.echoNode(func(own pki.Credentials) pki.Credentials { return own })

	for _, e := range jailapi.Endpoints() {
		onlyForwarded := e.Route == jailapi.ToNamedNode || (e.Route != jailapi.NotRouted && f.handlers()[e.Pattern] == nil)
		if !onlyForwarded {
			continue
		}

		var got string

		err := f.operator.Call(t.Context(), strings.Replace(e.Pattern, " ", " /nodes/x", 1), "db", nil, &got)
		if method, path := jailapi.Expand(e.Pattern, "db"); got != method+" "+path {
			t.Errorf("%s: got %q, %v", e.Pattern, got, err)
		}
	}
}

func TestForward_refusesANodeWithAnotherKey(t *testing.T) {
	f := start(t)
	f.echoNode(func(pki.Credentials) pki.Credentials {
		return must.Get(f.ca.Issue(clusterapi.RoleNode, "x", time.Now()))
	})

	f.expect("GET /nodes/x/jails", "", nil, "revoked")
}

func TestReadImage_acceptsOnlyADigestOfTheSameImage(t *testing.T) {
	for _, tt := range []struct{ asked, answered, want string }{
		{"app:1", "app:1@sha256:00", "<nil>"},
		{"app:1", "app:10@sha256:00", "another image"},
		{"app", "app.evil.test/x@sha256:00", "another image"},
		{"app@sha256:00", "app@sha256:00", "<nil>"},
		{"app@sha256:00", "app@sha256:11", "another image"},
	} {
		res := &http.Response{Body: io.NopCloser(strings.NewReader(compact(clusterapi.Image{Ref: tt.answered})))}

		if _, err := readImage(res, "a", tt.asked); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestRelayResponse_passesNoPartOffAsTheWhole(t *testing.T) {
	f := start(t)
	peer := pki.Peer{Role: "operator", Name: "alice", Key: f.enrol("operator", "alice").PublicKey()}
	r := &request{term: f.term.Load(), w: httptest.NewRecorder(), peer: peer}

	defer func() {
		if err, _ := recover().(error); !errors.Is(err, http.ErrAbortHandler) {
			t.Errorf("got %v, want the response aborted", err)
		}
	}()

	relayResponse(r, &http.Response{Body: io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF))})
}
