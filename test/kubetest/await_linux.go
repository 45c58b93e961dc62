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
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.After(awaitTimeout); !ok(); {
		select {
		case <-deadline:
			t.Fatalf("timed out waiting until %s", what)
		case <-tick.C:
		}
	}
}
