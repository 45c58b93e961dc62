package jail

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
)

func TestProbeHTTP_quotesNoResponse(t *testing.T) {
	const malformed = "the response is not valid HTTP"

	tests := []struct{ name, response, wantErr string }{
		{"another protocol", "password=hunter2\r\n\r\n", malformed},
		{"a bad header", "HTTP/1.1 200 OK\r\nhunter2\r\n\r\n", malformed},
		{"a bad length", "HTTP/1.1 200 OK\r\nContent-Length: hunter2\r\n\r\n", malformed},
		{"a reason", "HTTP/1.1 500 hunter2\r\n\r\n", "HTTP status 500"},
		{"nothing", "", "EOF"},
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

			err := probeHTTP(t.Context(), new(net.Dialer).DialContext, server.URL)
			if err == nil || err.Error() != tt.wantErr {
				t.Errorf("got %v, want %q", err, tt.wantErr)
			}
		})
	}
}

func TestProbeHTTP_namesANetworkError(t *testing.T) {
	for _, cause := range []error{&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, context.DeadlineExceeded} {
		dial := func(context.Context, string, string) (net.Conn, error) { return nil, cause }

		if err := probeHTTP(t.Context(), dial, "http://127.0.0.1"); !errors.Is(err, cause) {
			t.Errorf("got %v, want %v", err, cause)
		}
	}
}
