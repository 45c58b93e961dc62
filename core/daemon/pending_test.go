package daemon

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/tlspu/keel/core/wait"
)

func TestListen_waitsForAnAddressOnRequest(t *testing.T) {
	squatter, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	address := squatter.Addr().String()
	s := New(slog.New(slog.DiscardHandler))

	for _, retry := range []bool{false, true} {
		s.Retry = func(error) bool { return retry }

		if err := s.Listen(t.Context(), "addr", address, http.NotFoundHandler()); (err == nil) != retry {
			t.Fatalf("waiting is %t: got %v", retry, err)
		}
	}

	err = s.Run(t.Context(), func(ctx context.Context) error {
		_ = squatter.Close()

		return wait.Poll{Interval: 5 * time.Millisecond, Timeout: time.Minute}.Until(ctx, func() (bool, error) {
			response, _ := http.Get("http://" + address)

			return response != nil && response.Body.Close() == nil, nil
		})
	})
	if err != nil {
		t.Error(err)
	}
}
