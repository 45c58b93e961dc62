package ingress

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

func TestWorkerWatch(t *testing.T) {
	const killed = "2027/01/03 14:00:00 [alert] 1#1: worker process 7 exited on signal 11 (core dumped)\n"

	now := time.Now()
	nginx := jailapi.JailStatus{StartedAt: new(now)}

	var watch workerWatch

	check := func(worker, log, want string) {
		t.Helper()

		copyOutput := func(_ context.Context, w io.Writer, _ time.Time) error {
			_, err := io.Copy(w, iotest.OneByteReader(strings.NewReader(log)))
			return err
		}

		now = now.Add(time.Second)
		watch.answering = worker

		if got := watch.check(t.Context(), copyOutput, nginx, now); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}

	check("7", `2027-01-03T14:00:00 192.0.2.1 a.test "GET /`+killed, "")
	check("8", strings.Repeat("a", 500)+"\n"+killed, "killed by signal 11")
	check("9", "", "killed by signal 11")

	nginx.OOMKills = 1
	check("9", "", "--ingress-memory")

	now = now.Add(lostWorkerPeriod)
	check("9", "", "")
	check("10", killed, "was killed")

	nginx.StartedAt = new(now.Add(time.Millisecond))
	check("11", "", "")
}
