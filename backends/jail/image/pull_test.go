package image

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/fstest"
)

func TestSecureTransport_allowsPlainHTTPOnlyWhereTold(t *testing.T) {
	transport := secureTransport{next: http.NewFileTransportFS(fstest.MapFS{}), insecure: []string{"registry.test:5000"}}

	for url, want := range map[string]bool{
		"https://other.test/":           true,
		"http://localhost:1/":           true,
		"http://[::1]/":                 true,
		"http://registry.test:5000/":    true,
		"http://registry.test/":         false,
		"http://registry.test:50001/":   false,
		"http://my.registry.test:5000/": false,
		"http://localhost.evil.test/":   false,
		"http://127.0.0.1.evil.test/":   false,
		"http://10.0.0.1/":              false,
	} {
		res, err := transport.RoundTrip(httptest.NewRequest(http.MethodHead, url, nil))
		if err == nil {
			err = res.Body.Close()
		}

		if (err == nil) != want {
			t.Errorf("%s: got %v", url, err)
		}
	}
}
