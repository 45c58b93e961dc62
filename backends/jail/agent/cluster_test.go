package agent

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tlspu/keel/core/pki"
)

func TestRemote_servesOnlyTheControlPlane(t *testing.T) {
	handler := (&api{now: time.Now}).remote(t.Context())
	for role, want := range map[string]int{"": 403, "node": 403, "viewer": 403, "operator": 403, "controlplane": 404} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "https://node/jails/web/exec", nil)
		if role != "" {
			r.TLS.VerifiedChains = [][]*x509.Certificate{{{
				Subject: pkix.Name{Organization: []string{role}}, PublicKey: pki.NewKey().Public(), NotAfter: time.Now().Add(time.Hour),
			}}}
		}
		if handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("role %q: got %d, want %d", role, w.Code, want)
		}
	}
}
