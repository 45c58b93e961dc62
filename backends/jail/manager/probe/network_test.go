package probe

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"syscall"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestHTTP_quotesNoResponse(t *testing.T) {
	const malformed = "the response is not valid HTTP"

	tests := []struct{ name, response, wantErr string }{
		{"another protocol", "password=hunter2\r\n\r\n", malformed},
		{"a bad header", "HTTP/1.1 200 OK\r\nhunter2\r\n\r\n", malformed},
		{"a bad length", "HTTP/1.1 200 OK\r\nContent-Length: hunter2\r\n\r\n", malformed},
		{"a reason", "HTTP/1.1 500 hunter2\r\n\r\n", "HTTP status 500"},
		{"an interim response", "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 404 Not Found\r\n\r\n", "HTTP status 404"},
		{"nothing", "", "unexpected EOF"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				conn, _, err := http.NewResponseController(w).Hijack()
				if err != nil {
					t.Error(err)
					return
				}

				_, _ = io.WriteString(conn, tt.response)
				_ = conn.Close()
			}))
			defer server.Close()

			err := HTTP(t.Context(), new(net.Dialer).DialContext, server.URL, apijail.HTTPGetAction{})
			if err == nil || err.Error() != tt.wantErr {
				t.Errorf("got %v, want %q", err, tt.wantErr)
			}
		})
	}
}

func TestHTTP_namesANetworkError(t *testing.T) {
	for _, cause := range []error{&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, context.DeadlineExceeded} {
		dial := func(context.Context, string, string) (net.Conn, error) { return nil, cause }

		if err := HTTP(t.Context(), dial, "http://127.0.0.1", apijail.HTTPGetAction{}); !errors.Is(err, cause) {
			t.Errorf("got %v, want %v", err, cause)
		}
	}
}

func TestHTTP_logsNoGreeting(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)

	// Whether an http.Transport logs it depends on which of its goroutines comes first.
	for range 500 {
		client, server := net.Pipe()
		dial := func(context.Context, string, string) (net.Conn, error) { return client, nil }

		go func() { _, _ = io.WriteString(server, "password=hunter2\r\n") }()
		go func() { _, _ = io.Copy(io.Discard, server) }()

		if HTTP(t.Context(), dial, "http://127.0.0.1:80", apijail.HTTPGetAction{}) == nil {
			t.Fatal("the probe succeeds")
		}
	}

	if logged.Len() > 0 {
		t.Errorf("the log has %.200s", &logged)
	}
}

func TestHTTP_endsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	defer server.Close()

	if err := HTTP(ctx, new(net.Dialer).DialContext, server.URL, apijail.HTTPGetAction{}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}

func TestHTTP_hostAndMaxStatus(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.Host)
		if r.Header.Get("X-Forwarded-Proto") != "https" {
			status = http.StatusMovedPermanently
		}

		w.WriteHeader(status)
	}))
	defer server.Close()

	for host, want := range map[string]bool{"404": true, "500": false} {
		err := HTTP(t.Context(), new(net.Dialer).DialContext, server.URL, apijail.HTTPGetAction{Host: host, MaxStatus: 499})
		if (err == nil) != want {
			t.Errorf("%s: got %v", host, err)
		}
	}
}
