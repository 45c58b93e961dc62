package wait_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// expect checks the result and the duration of a wait, on the fake clock of synctest.
func expect(t *testing.T, wantErr error, wantDuration time.Duration, f func() error) {
	t.Helper()

	start := time.Now()
	err := f()
	took := time.Since(start)

	if !errors.Is(err, wantErr) || took != wantDuration {
		t.Errorf("got %v after %v, want %v after %v", err, took, wantErr, wantDuration)
	}
}

func TestSleep_endsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()

		expect(t, nil, time.Second, func() error { return wait.Sleep(ctx, time.Second) })
		expect(t, nil, 0, func() error { return wait.Sleep(ctx, -time.Second) })
		expect(t, context.DeadlineExceeded, 2*time.Second, func() error { return wait.Sleep(ctx, time.Hour) })
		expect(t, context.DeadlineExceeded, 0, func() error { return wait.Sleep(ctx, 0) })
	})
}

func TestSignal_mergesNotificationsAndLosesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signal := wait.NewSignal()
		waitAMinute := func() error { return signal.Wait(t.Context(), time.Minute) }

		signal.Notify()
		signal.Notify()
		expect(t, nil, 0, waitAMinute)
		expect(t, nil, time.Minute, waitAMinute)

		time.AfterFunc(time.Second, signal.Notify)
		expect(t, nil, time.Second, waitAMinute)
	})
}

func TestPoll_ends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		poll := wait.Poll{Interval: 2 * time.Second, Timeout: 5 * time.Second}
		broken := errors.New("broken")

		// until polls a condition that yields err once the delay has passed.
		until := func(ctx context.Context, delay time.Duration, err error) func() error {
			start := time.Now()
			check := func() (bool, error) {
				if time.Since(start) < delay {
					return false, nil
				}

				return err == nil, err
			}

			return func() error { return poll.Until(ctx, check) }
		}

		expect(t, nil, 0, until(t.Context(), 0, nil))
		expect(t, nil, 4*time.Second, until(t.Context(), 3*time.Second, nil))
		expect(t, nil, 5*time.Second, until(t.Context(), 5*time.Second, nil))
		expect(t, broken, 2*time.Second, until(t.Context(), time.Second, broken))
		expect(t, wait.ErrTimeout, 5*time.Second, until(t.Context(), time.Hour, nil))

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		expect(t, context.Canceled, time.Second, until(ctx, time.Hour, nil))
	})
}

func TestPoll_slowsDownToMaxInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		poll := wait.Poll{Interval: 64 * time.Second, MaxInterval: 85 * time.Second}
		last := time.Now()

		var pauses []float64
		err := poll.Until(t.Context(), func() (bool, error) {
			pauses = append(pauses, time.Since(last).Seconds())
			last = time.Now()

			return len(pauses) == 6, nil
		})

		want := []float64{0, 64, 72, 81, 85, 85}
		if err != nil || !slices.Equal(pauses, want) {
			t.Errorf("got %v, %v, want %v", pauses, err, want)
		}
	})
}
