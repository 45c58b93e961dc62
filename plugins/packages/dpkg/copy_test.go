package dpkg

import (
	"context"
	"errors"
	"testing"
)

// A disk that has room for one worker is never refused.
func TestWorkersFor(t *testing.T) {
	all := []archive{{size: 50}, {size: 30}, {size: 20}}

	for _, tt := range []struct {
		room  int64
		limit int
		want  int
	}{
		{room: 149, limit: 4, want: 0},
		{room: 150, limit: 4, want: 1},
		{room: 180, limit: 4, want: 2},
		{room: 999, limit: 4, want: 3},
		{room: 999, limit: 2, want: 2},
	} {
		if got, err := workersFor(all, tt.room, tt.limit); got != tt.want || (err != nil) != (tt.want == 0) {
			t.Errorf("%+v: got %d, %v", tt, got, err)
		}
	}
}

func TestDistribute_returnsTheFirstCause(t *testing.T) {
	full := errors.New("no space left on device")

	err := distribute(t.Context(), 2, 5, func(ctx context.Context, _, i int) error {
		if i == 1 {
			return full
		}

		<-ctx.Done()

		return ctx.Err()
	})
	if !errors.Is(err, full) {
		t.Errorf("got %v", err)
	}
}
