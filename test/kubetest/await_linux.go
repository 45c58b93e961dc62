package kubetest

import (
	"testing"
	"time"
)

// awaitTimeout is long, because a busy machine may stall for a minute.
const awaitTimeout = 3 * time.Minute

// Await polls until ok returns true, and fails the test after a timeout.
func Await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	start := time.Now()
	deadline := time.After(awaitTimeout)

	for !ok() {
		// Long waits poll less often, or they would take the CPU from what they wait for.
		pause := min(20*time.Millisecond+time.Since(start)/10, 300*time.Millisecond)

		select {
		case <-deadline:
			t.Fatalf("timed out waiting until %s", what)
		case <-time.After(pause):
		}
	}
}
