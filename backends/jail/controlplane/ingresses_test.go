package controlplane

import (
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/pki"
)

func TestCheckValidity(t *testing.T) {
	now := time.Now()
	issued := must(must(pki.NewCA(now)).Issue("site", "a", now))
	supplied := apijail.TLS{
		Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issued.Certificate})),
		Key:         string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(issued.Key))})),
	}
	for _, years := range []int{-1, 0, 1} {
		if err := checkValidity(supplied, now.AddDate(years, 0, 0)); (err == nil) != (years == 0) {
			t.Errorf("in %d years: %v", years, err)
		}
	}
}
