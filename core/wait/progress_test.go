package wait

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestAnnounce_showsOnlyWhatTakesLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown []string

		ctx := WithProgress(t.Context(), func(activity string) { shown = append(shown, activity) })
		spend := func(activity string, d time.Duration) {
			defer Announce(ctx, activity)()
			_ = Sleep(ctx, d)
		}

		spend("quick", time.Second)

		done := Announce(ctx, "outer")
		spend("first", time.Minute)
		spend("quick", time.Second)
		spend("second", time.Minute)
		done()

		if !slices.Equal(shown, []string{"first", "second"}) {
			t.Errorf("got %q", shown)
		}
	})
}
