package heartbeat

import (
	"testing"
	"time"
)

func TestInterval_growsWithTheCluster(t *testing.T) {
	timing := Timing{Interval: 2 * time.Second, NodeTimeout: 15 * time.Second}

	for nodes, want := range map[int]time.Duration{3: 2 * time.Second, 10000: 4 * time.Second, 60000: 5 * time.Second} {
		if got := timing.intervalFor(nodes); got != want {
			t.Errorf("%d nodes: got %s, want %s", nodes, got, want)
		}
	}
}
