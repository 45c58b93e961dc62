// Package await lets system tests wait for a condition, and holds the one deadline of all such waits. A deadline that
// Keel promises, such as the time of a failover, belongs to its test instead.
package await

import (
	"cmp"
	"errors"
	"os"
	"testing"
	"time"
)

const timeoutSetting = "KEEL_TEST_TIMEOUT"

// Timeout is how long a test waits for one condition. The default is three minutes, because a busy machine may stall
// for one. Timeout panics if KEEL_TEST_TIMEOUT is not a duration.
func Timeout() time.Duration {
	timeout, err := time.ParseDuration(cmp.Or(os.Getenv(timeoutSetting), "3m"))
	if err != nil {
		panic(timeoutSetting + ": " + err.Error())
	}

	return timeout
}

// Success repeats check until it returns nil. After Timeout, it fails the test with the last error. It also works in a
// cleanup.
func Success(t testing.TB, check func() error) {
	t.Helper()

	start := time.Now()

	for {
		checked := time.Now()

		err := check()
		if err == nil {
			return
		}

		waited := time.Since(start)
		if waited > Timeout() {
			t.Fatalf("timed out after %s: %v", Timeout(), err)
		}

		// Long waits and costly checks poll less often, or they would take the CPU from what they wait for.
		backoff := min(20*time.Millisecond+waited/10, 300*time.Millisecond)
		rest := min(2*time.Since(checked), 700*time.Millisecond)

		<-time.After(backoff + rest)
	}
}

// Until is Success for a condition, which what describes, as in "the node is Ready".
func Until(t testing.TB, what string, holds func() bool) {
	t.Helper()

	Success(t, func() error {
		if holds() {
			return nil
		}

		return errors.New("waiting until " + what)
	})
}
