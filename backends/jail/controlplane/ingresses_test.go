package controlplane

import (
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

// suppliedTLS returns a certificate for a.site.keel.
func suppliedTLS(now time.Time) apijail.TLS {
	issued := must.Get(must.Get(pki.NewCA(now)).Issue("site", "a", now))
	return apijail.TLS{
		Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issued.Certificate})),
		Key:         string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must.Get(x509.MarshalPKCS8PrivateKey(issued.Key))})),
	}
}

func TestCheckValidity(t *testing.T) {
	now := time.Now()
	supplied := suppliedTLS(now)
	for _, years := range []int{-1, 0, 1} {
		if err := supplied.CheckValidity(now.AddDate(years, 0, 0)); (err == nil) != (years == 0) {
			t.Errorf("in %d years: %v", years, err)
		}
	}
}
