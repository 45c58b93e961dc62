package dns

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/test/support/must"
)

func TestACMEDNS_keepsItsPasswordPrivate(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, r.Header.Get("X-Api-Key"), http.StatusUnauthorized)
	}))
	defer echo.Close()

	for mode, want := range map[fs.FileMode]string{0o600: "$password", 0o644: "chmod 600"} {
		file := t.TempDir() + "/accounts.json"
		must.Do(os.WriteFile(file, fmt.Appendf(nil, `{"a": {"fulldomain": %q, "password": %q}}`, name, secret), mode))
		must.Do(os.Chmod(file, mode))

		provider, err := newACMEDNS(t.Context(), dns01.Settings{"ACME_DNS_API_BASE": echo.URL, "ACME_DNS_STORAGE_PATH": file})
		if err == nil {
			err = provider.Add(t.Context(), record("a"))
		}

		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, secret) {
			t.Errorf("got %s, want %q", got, want)
		}
	}
}
