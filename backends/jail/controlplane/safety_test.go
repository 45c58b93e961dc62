package controlplane

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

// expect requires a request of the operator to fail with a text.
func (f *fixture) expect(pattern, name string, body any, want string) {
	f.Helper()
	if err := f.operator.Call(f.Context(), pattern, name, body, new(any)); !strings.Contains(fmt.Sprint(err), want) {
		f.Errorf("%s: got %v, want %s", pattern, err, want)
	}
}

func TestSafety_suppliedKeyIsNeverShown(t *testing.T) {
	f := start(t)
	f.addNode()
	must.Do(f.operator.Call(t.Context(), jailapi.PutService, "x", apijail.Service{
		APIVersion: apijail.APIVersion, Kind: apijail.ServiceKind, Metadata: apijail.Metadata{Name: "x"}, Spec: apijail.ServiceSpec{Port: 80, Template: jailDoc("", "").Spec},
	}, new(any)))
	pair, other := suppliedTLS(time.Now()), suppliedTLS(time.Now())
	doc := apijail.Ingress{APIVersion: apijail.APIVersion, Kind: apijail.IngressKind, Metadata: apijail.Metadata{Name: "x"}, Spec: apijail.IngressSpec{
		Host: "a.site.keel", Backend: apijail.Backend{Service: "x", Port: 80}, TLS: suppliedTLS(time.Now().AddDate(-1, 0, 0)),
	}}
	f.expect(jailapi.PutIngress, "x", doc, "only valid")
	doc.Spec.TLS = pair
	f.expect(jailapi.PutIngress, "x", doc, "<nil>")
	check := func(where, text string) {
		if strings.Contains(text, strings.Split(pair.Key, "\n")[1][22:36]) { // after the constant prefix
			t.Errorf("%s shows the key: %s", where, text)
		}
	}
	for _, doc.Spec.TLS = range []apijail.TLS{
		pair, other, {Certificate: pair.Certificate + pair.Key, Key: pair.Key}, {Certificate: other.Certificate, Key: pair.Key},
		{Certificate: pair.Key, Key: pair.Certificate}, {Certificate: pair.Certificate, Key: strings.ReplaceAll(pair.Key, "\n", " ")},
	} {
		for pattern := range f.routes(jailapi.Endpoints()) {
			if strings.HasPrefix(pattern, "GET") || pattern == jailapi.DiffIngress || pattern == jailapi.PutIngress {
				var body json.RawMessage
				err := f.operator.Call(t.Context(), strings.ReplaceAll(pattern, "{node}", "x"), "x", doc, &body)
				check(pattern, fmt.Sprint(string(body), err))
			}
		}
	}
	check("the log", string(must.Get(os.ReadFile(f.log))))
}

func TestSafety_deposedLeaderReportsNoSuccess(t *testing.T) {
	for _, pattern := range []string{jailapi.PutJail, jailapi.UncordonNode, jailapi.DeleteVolume, jailapi.Revoke} {
		f := start(t)
		f.addNode()
		must.Do(f.put("x"))
		f.full.Store(true)
		f.expect(pattern, "x", jailDoc("x", ""), "no space left")
	}
}

func TestSafety_nodeIsNotTrusted(t *testing.T) {
	f := start(t)
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			w.WriteHeader(http.StatusAccepted)
		}
		_, _ = io.WriteString(w, `{"ref": "evil.test/app@sha256:00"}`)
	}))
	token := must.Get(f.newToken(f.term.Load(), "", clusterapi.TokenRequest{Role: clusterapi.RoleNode, TTL: time.Hour}))
	joined := must.Get(clusterclient.Join(t.Context(), t.TempDir()+"/x", f.settings.Advertise, token, "x", clusterapi.NodeInfo{Address: netip.MustParseAddrPort(node.Listener.Addr().String())}))
	var current atomic.Pointer[pki.Credentials]
	current.Store(&joined.Credentials)
	node.TLS = pki.ServerTLS(func() pki.Credentials { return *current.Load() })
	node.StartTLS()
	defer node.Close()

	doc := jailDoc("app", "")
	doc.Spec.Image = "registry.test/app:1"
	f.expect("PUT /nodes/x/jails/{name}", "app", doc, "to another image")
	f.expect("DELETE /nodes/x/volumes/{name}", "data", nil, "202 Accepted")
	current.Store(new(f.enrol("node", "y")))
	f.expect("GET /nodes/x/jails", "", nil, "not x.node.keel")
	current.Store(&joined.Credentials)
	f.expect(jailapi.Revoke, "x", nil, "<nil>")
	f.expect("GET /nodes/x/jails", "", nil, "revoked")
}

func TestSafety_badInput(t *testing.T) {
	f := start(t)
	f.expect(jailapi.PutJail, "other", jailDoc("app", ""), "as in the request's path")
	f.expect(jailapi.Join, "", clusterapi.JoinRequest{Name: strings.Repeat("x", 8<<10)}, "too large")
	_, joinErr := clusterclient.Join(t.Context(), f.contextFile(), f.settings.Advertise, "0000.secret", "a", clusterapi.NodeInfo{})
	open := func(endpoints ...string) error {
		_, err := storeSettings{StateDir: t.TempDir(), Store: "etcd", EtcdEndpoints: endpoints}.open()
		return err
	}
	for want, err := range map[string]error{
		"move the file away":      joinErr,
		"must use https":          open("http://192.0.2.1:2379"),
		"must not mix":            open("http://127.0.0.1:1", "https://127.0.0.1:2"),
		"restore was interrupted": f.lead(t.Context(), map[string][]byte{state.RestoringKey: state.Encode(struct{}{})}, nil),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestEtcdTLS_checksEveryEndpoint(t *testing.T) {
	for _, endpoint := range []string{"http://10.0.0.1:1", "http://127.0.0.1.evil.test:1", "etcd:2379", "10.0.0.1:1"} {
		_, err := storeSettings{EtcdEndpoints: []string{"http://127.0.0.1:1", endpoint}}.etcdTLS()
		if !strings.Contains(fmt.Sprint(err), "must use https") {
			t.Errorf("%s: got %v", endpoint, err)
		}
	}

	if must.Get(storeSettings{EtcdEndpoints: []string{"https://etcd:1"}}.etcdTLS()).InsecureSkipVerify {
		t.Error("any certificate is accepted")
	}
}
