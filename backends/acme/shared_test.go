package acme

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
)

func TestShared_replacesOnlyAWorseCertificate(t *testing.T) {
	roots := x509.NewCertPool()

	// Each is valid for 90 days.
	issue := func(host string, age time.Duration, trusted bool) []byte {
		key, keyPEM, _ := newKey()
		from := time.Now().Add(-age)
		template := &x509.Certificate{DNSNames: []string{host}, NotBefore: from, NotAfter: from.Add(90 * day)}
		der := must.Get(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))

		if trusted {
			roots.AddCert(must.Get(x509.ParseCertificate(der)))
		}

		return append(keyPEM, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	own := issue("a.test", 70*day, true)

	for name, tt := range map[string]struct {
		own, shared []byte
		adopted     bool
	}{
		"the first":       {nil, own, true},
		"a renewal":       {own, issue("a.test", day, true), true},
		"after a forgery": {issue("a.test", day, false), own, true},
		"an older one":    {own, issue("a.test", 80*day, true), false},
		"a forgery":       {own, issue("a.test", day, false), false},
		"another host":    {own, issue("b.test", day, true), false},
		"not yet valid":   {nil, issue("a.test", -day, true), false},
		"expired":         {nil, issue("a.test", 91*day, true), false},
		"garbage":         {own, []byte("x"), false},
	} {
		s := setup{Dir: t.TempDir()}
		must.Do(os.WriteFile(s.Dir+"/site.pem", tt.own, 0o600))

		c := &certificate{Manager: s.manager(t, func() {}), name: "site"}
		c.Request = Request{Hosts: []string{"a.test"}, Shared: tt.shared, Passive: true}
		c.publicRoots = roots

		// An order would fail, because there is no CA.
		status := c.status(c.reconcile(t.Context()))
		if got := bytes.Equal(must.Get(os.ReadFile(s.Dir+"/site.pem")), tt.shared); got != tt.adopted || status.LastError != "" {
			t.Errorf("%s: adopted is %t, with the error %q", name, got, status.LastError)
		}
	}
}

func TestShared_savesTheNextHostAnOrder(t *testing.T) {
	f := newFixture(t)
	first := f.expect(0, 1, "")

	f.Dir = t.TempDir()
	c := &certificate{Manager: f.manager(t, func() {}), name: "site"}
	c.Request = Request{Hosts: f.Hosts, Email: "ops@example.com", Shared: first.Pair.PEM}
	must.Do(c.reconcile(t.Context()))

	f.expect(0, 0, "")
	f.expect(85*day, 1, "")
}
