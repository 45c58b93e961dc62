package controlplane

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

// admit lets the user behind creator add another operator.
func (f *fixture) admit(creator *clusterclient.Client, name string) *clusterclient.Client {
	var token string
	must.Do(creator.Call(f.Context(), jailapi.CreateToken, "", clusterapi.TokenRequest{Role: "operator", TTL: time.Hour}, &token))

	joined := must.Get(clusterclient.Join(f.Context(), f.TempDir()+"/context", f.settings.Advertise, token, name, clusterapi.NodeInfo{}))

	return f.client(joined.Credentials)
}

func TestRevoke_cascades(t *testing.T) {
	const cascade = jailapi.Revoke + "?" + clusterapi.Cascade + "=true"

	f := start(t)
	thief := f.admit(f.operator, "alice")
	second := f.admit(thief, "second")
	third := f.admit(second, "third")
	colleague := f.admit(f.operator, "bob")

	expectAccess := func(want string) {
		t.Helper()

		var got []bool
		for _, user := range []*clusterclient.Client{thief, second, third, colleague} {
			got = append(got, user.Call(t.Context(), jailapi.GetNodes, "", nil, new(any)) == nil)
		}

		if fmt.Sprint(got) != want {
			t.Errorf("got the access %v, want %s", got, want)
		}
	}

	if err := third.Call(t.Context(), cascade, "alice", nil, new(any)); !strings.Contains(fmt.Sprint(err), "your own user") {
		t.Errorf("got %v", err)
	}

	expectAccess("[true true true true]")

	var revocation clusterapi.Revocation
	must.Do(colleague.Call(t.Context(), jailapi.Revoke, "alice", nil, &revocation))
	expectAccess("[false true true true]")

	if created := revocation.Created; len(created) != 2 || created[1].Creator() != "second" {
		t.Errorf("got %+v", created)
	}

	must.Do(colleague.Call(t.Context(), cascade, "alice", nil, &revocation))
	expectAccess("[false false false true]")

	if !revocation.Changed {
		t.Error("the cascade reports no change")
	}
}

func TestRevoke_endsAStream(t *testing.T) {
	f := start(t)
	peer := pki.Peer{Role: "operator", Name: "alice", Key: f.enrol("operator", "alice").PublicKey()}
	must.Do(f.operator.Call(t.Context(), jailapi.Revoke, "alice", nil, new(any)))

	sent := httptest.NewRecorder()

	defer func() {
		if recover() == nil || sent.Body.Len() > 0 {
			t.Errorf("the stream went on with %q", sent.Body)
		}
	}()

	log := &http.Response{Body: io.NopCloser(strings.NewReader("a later line"))}
	relayResponse(&request{term: f.term.Load(), w: sent, peer: peer}, log)
}

func TestRenew_noticesAContextThatIsNeverSaved(t *testing.T) {
	f := start(t)
	stored := pki.Peer{Role: "operator", Name: "ci", Key: f.enrol("operator", "ci").PublicKey(), Expires: time.Now().Add(pki.Lifetime)}

	for day, want := range []int{0, 1} {
		f.skew.Store(int64(time.Duration(70+day) * 24 * time.Hour))
		must.Get(f.renew(&request{term: f.term.Load(), peer: stored}))

		if got := f.checkHealth(t.Context(), f.term.Load()).Expiring; len(got) != want {
			t.Errorf("renewal %d: got %+v", day+1, got)
		}
	}
}
