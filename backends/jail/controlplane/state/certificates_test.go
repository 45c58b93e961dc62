package state

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/test/support/must"
)

func TestCertificate_comesOnlyFromTheNodeThatOrders(t *testing.T) {
	issue := func(host string) []byte {
		key := pki.NewKey()
		template := &x509.Certificate{DNSNames: []string{host}}

		return slices.Concat(
			pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must.Get(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must.Get(x509.MarshalPKCS8PrivateKey(key))}))
	}
	good := issue("a.test")

	for name, tt := range map[string]struct {
		node, status string
		pair         []byte
	}{
		"good":               {"a", clusterapi.Alive, good},
		"another node":       {"b", clusterapi.Alive, good},
		"an unapproved node": {"a", clusterapi.AwaitingApproval, good},
		"another host":       {"a", clusterapi.Alive, issue("b.test")},
		"no key":             {"a", clusterapi.Alive, good[:len(good)-50]},
		"too large":          {"a", clusterapi.Alive, slices.Concat(good, make([]byte, maxCertificate))},
	} {
		records := &Records{Nodes: map[string]NodeRecord{"a": {Name: "a"}, "b": {Name: "b"}}}
		journal := must.Get(BeginTerm("term", Ranges{}, records))
		s := must.Get(New(journal, Ranges{}, CurrentRequirements(), must.Get(secret.ParseKey(secret.NewKeyText())), time.Now, records))

		record := IngressRecord{Node: "a", Others: []string{"b"}}
		record.Document.Metadata.Name = "site"
		record.Document.Spec = apijail.IngressSpec{Host: "a.test", TLS: apijail.TLS{Email: "ops@a.test"}}
		s.SaveIngress(record)

		states := map[string]clusterapi.IngressState{"site": {Certificate: tt.pair}}
		s.SetStatus(s.Nodes[tt.node], tt.status)
		s.SetReport(s.Nodes[tt.node], &clusterapi.Report{Ingress: clusterapi.IngressReport{States: states}})

		expect(t, name, bytes.Equal(s.Secrets.Certificate(s.Ingresses["site"]), tt.pair), name == "good")

		for _, write := range journal.TakeWrites() {
			expect(t, "stored in the clear", bytes.Contains(write.Value, base64.StdEncoding.AppendEncode(nil, good)), false)
		}
	}
}
