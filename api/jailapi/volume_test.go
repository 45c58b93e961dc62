package jailapi

import (
	"math"
	"testing"
)

func TestHigherEpoch_leavesRoomForMore(t *testing.T) {
	for claimed, want := range map[uint64]uint64{1: 2, 3: 3, math.MaxUint64: 2} {
		if got := HigherEpoch(2, claimed); got != want {
			t.Errorf("%d: got %d, want %d", claimed, got, want)
		}
	}
}
