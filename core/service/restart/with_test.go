package restart

import "testing"

func TestUnits_aRestartWinsOverAReload(t *testing.T) {
	reloads := Units{Reload: []string{"a", "b"}}
	restarts := Units{Restart: []string{"a"}, Reload: []string{"b"}}

	for _, got := range []Units{reloads.With(restarts), restarts.With(reloads)} {
		if got.String() != "restart a, reload b" {
			t.Errorf("got %s", got)
		}
	}
}
