package agent

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

func TestRefuseUntil(t *testing.T) {
	a := agent{log: slog.New(slog.DiscardHandler)}
	socket := t.TempDir() + "/run/s"

	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) }
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}

	var answer []byte

	err := a.refuseUntil(t.Context(), socket, time.Millisecond, func() error {
		response, err := client.Get("http://agent/")
		if err != nil {
			return errors.New("it is locked")
		}

		answer, err = io.ReadAll(response.Body)

		return errors.Join(err, response.Body.Close())
	})
	if err != nil || !strings.Contains(string(answer), "it is locked") {
		t.Errorf("got %v, and the answer %q", err, answer)
	}

	listener, err := listen(t.Context(), socket, a.log)
	if err != nil {
		t.Fatal(err)
	}

	_ = listener.Close()
}
