package jailapi_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/tlspu/keel/api/jailapi"
)

func TestReasonOf(t *testing.T) {
	busy := jailapi.NewError(jailapi.Conflict, "busy")

	reasons := map[error]jailapi.Reason{
		nil:                                0,
		errors.New("a bug"):                jailapi.Internal,
		fmt.Errorf("jail a: %w", busy):     jailapi.Conflict,
		busy.Withf("jail a is in use"):     jailapi.Conflict,
		jailapi.Invalid.Errorf("%w", busy): jailapi.Invalid,
	}

	for err, want := range reasons {
		if got := jailapi.ReasonOf(err); got != want {
			t.Errorf("%v: got %d, want %d", err, got, want)
		}
	}
}

func TestError_matchesOnlyItsSentinel(t *testing.T) {
	busy := jailapi.NewError(jailapi.Conflict, "busy")
	exists := jailapi.NewError(jailapi.Conflict, "exists")

	if err := busy.Withf("in use"); !errors.Is(err, busy) || errors.Is(err, exists) {
		t.Errorf("got %#v", err)
	}
}
