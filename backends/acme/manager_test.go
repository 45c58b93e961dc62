package acme

import (
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/test/support/must"
)

func TestDescribe_redactsBeforeItCuts(t *testing.T) {
	err := errors.New(strings.Repeat("x", 990) + "swordfish-and-more")

	if got := describe(err, dns01.Settings{"TOKEN": "swordfish-and-more"}); !strings.HasSuffix(got, "x$TOKEN") {
		t.Errorf("got %s", got)
	}
}

func TestManager_verifiesTheCertificateOfTheCA(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()

	m := NewManager(Options{Directory: server.URL, Roots: x509.NewCertPool()})

	res, err := m.transport.RoundTrip(must.Get(http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)))
	if err == nil {
		must.Do(res.Body.Close())
	}

	if !errors.As(err, new(x509.UnknownAuthorityError)) {
		t.Errorf("got %v", err)
	}
}
