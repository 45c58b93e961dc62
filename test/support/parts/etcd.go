package parts

import (
	"errors"
	"net"
	"net/http"
	"os/exec"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/await"
)

// StartEtcd starts a single member that stops with the test, and returns its client URL.
func StartEtcd(t testing.TB) string {
	Need(t, "etcd")

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	endpoint := "http://" + l.Addr().String()
	cmd := exec.CommandContext(t.Context(), Path("etcd"), "--data-dir", t.TempDir(),
		"--listen-client-urls", endpoint, "--advertise-client-urls", endpoint, "--listen-peer-urls", "http://127.0.0.1:0")
	if err := errors.Join(l.Close(), cmd.Start()); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = cmd.Wait() })

	client := http.Client{Timeout: 10 * time.Second}

	await.Until(t, "etcd is healthy", func() bool {
		res, err := client.Get(endpoint + "/health")
		return err == nil && res.Body.Close() == nil && res.StatusCode == http.StatusOK
	})

	return endpoint
}
