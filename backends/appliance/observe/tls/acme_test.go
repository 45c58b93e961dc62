package tls

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
)

// A pair is a certificate with its key.
type pair struct {
	*x509.Certificate
	key *ecdsa.PrivateKey
}

// issue makes a certificate. It is signed by its own key if by is nil.
func issue(t *testing.T, by *pair, c x509.Certificate) *pair {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c.SerialNumber, c.BasicConstraintsValid = big.NewInt(1), true
	if c.NotAfter.IsZero() {
		c.NotBefore, c.NotAfter = appliancetest.Today.AddDate(0, -1, 0), appliancetest.Today.AddDate(0, 1, 0)
	}
	parent, signer := &c, key
	if by != nil {
		parent, signer = by.Certificate, by.key
	}
	der, err := x509.CreateCertificate(rand.Reader, &c, parent, &key.PublicKey, signer)
	if err != nil {
		t.Fatal(err)
	}
	made, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &pair{made, key}
}

func pemOf(all ...*pair) string {
	text := ""
	for _, p := range all {
		text += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Raw}))
	}
	return text
}

func TestReadACME(t *testing.T) {
	name := func(cn string) pkix.Name { return pkix.Name{CommonName: cn} }
	names := []string{"blog.example.org", "*.example.net"}
	ca := issue(t, nil, x509.Certificate{Subject: name("CA"), IsCA: true, KeyUsage: x509.KeyUsageCertSign})
	leaf := issue(t, ca, x509.Certificate{Subject: name("blog"), DNSNames: names})
	namedAlike := issue(t, ca, x509.Certificate{Subject: name("CA"), DNSNames: names})
	own := issue(t, nil, x509.Certificate{Subject: name("blog"), DNSNames: names})
	expired := issue(t, ca, x509.Certificate{DNSNames: names, NotBefore: appliancetest.Today.AddDate(-1, 0, 0), NotAfter: appliancetest.Today})
	future := issue(t, ca, x509.Certificate{DNSNames: names, NotBefore: appliancetest.Today.AddDate(0, 0, 1), NotAfter: appliancetest.Today.AddDate(1, 0, 0)})
	other := issue(t, ca, x509.Certificate{DNSNames: []string{"shop.example.org"}})

	const rest = "tls.acme.challenge http-01\ntls.acme.domains blog.example.org, www.example.net\n"
	var cases []appliancetest.ReaderCase
	for _, tt := range []struct{ name, pem, enabled string }{
		{"issued by a CA", pemOf(leaf), "true"},
		{"the CA first", "-----BEGIN PRIVATE KEY-----\naHVudGVyMg==\n-----END PRIVATE KEY-----\n" + pemOf(ca, leaf), "true"},
		{"a CA with the name of its certificate", pemOf(namedAlike), "true"},
		{"self-signed", pemOf(own), "false hint the certificate is self-signed"},
		{"expired", pemOf(expired), "false hint the certificate expired on 2026-12-01"},
		{"not yet valid", pemOf(future), "? ROOT/etc/ssl/private/cert.pem is not valid until 2026-12-02: check the host's clock"},
		{"for another name", pemOf(other), "false hint the certificate does not cover blog.example.org, www.example.net"},
		{"no certificate", "hunter2", "? ROOT/etc/ssl/private/cert.pem has no certificate"},
		{"a broken certificate", "-----BEGIN CERTIFICATE-----\naHVudGVyMg==\n-----END CERTIFICATE-----\n", "? ROOT/etc/ssl/private/cert.pem has a certificate that is not valid"},
	} {
		cases = append(cases, appliancetest.ReaderCase{tt.name, appliancetest.Tree{
			"etc/dehydrated/domains.txt": "# x\nblog.example.org www.example.net > blog\nblog.example.org\n", "etc/ssl/private/cert.pem": tt.pem,
		}, "tls.acme.enabled " + tt.enabled + "\n" + rest})
	}
	appliancetest.RunReaderCases(t, ReadACME, append(cases,
		appliancetest.ReaderCase{"not set up", appliancetest.Tree{"etc/x": ""}, "tls.acme.enabled false\n"},
		appliancetest.ReaderCase{"no domains", appliancetest.Tree{"etc/dehydrated/confconsole.domains.txt": "# x\n"}, "tls.acme.enabled false\n"},
		appliancetest.ReaderCase{"no certificate file", appliancetest.Tree{
			"etc/dehydrated/confconsole.domains.txt": "a.example.org\n", "etc/dehydrated/domains.txt": "b.example.org\n",
			"etc/dehydrated/confconsole.config": "CHALLENGETYPE=\"dns-01\"\nPROVIDER_KEY=hunter2\n",
		}, "tls.acme.enabled false\ntls.acme.challenge dns-01\ntls.acme.domains a.example.org\n"},
		appliancetest.ReaderCase{"another challenge", appliancetest.Tree{"etc/dehydrated/domains.txt": "a.example.org\n", "etc/dehydrated/config": "CHALLENGETYPE=tls-alpn-01\n"},
			"tls.acme.enabled false\ntls.acme.challenge ? ROOT/etc/dehydrated/config sets the challenge \"tls-alpn-01\", which the spec does not support\ntls.acme.domains a.example.org\n"},
		appliancetest.ReaderCase{"certbot", appliancetest.Tree{"etc/letsencrypt/renewal/a.conf": ""}, "tls.acme ? certbot requests certificates (see ROOT/etc/letsencrypt/renewal/a.conf), but keel reads only the configuration of dehydrated\n"},
	))
}
