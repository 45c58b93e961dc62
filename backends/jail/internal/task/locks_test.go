package task

import (
	"context"
	"testing"
)

func TestLocks(t *testing.T) {
	var locks Locks

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()

	isFree := func(name string) bool { return locks.With(cancelled, name, func() error { return nil }) == nil }

	err := locks.With(t.Context(), "a", func() error {
		if isFree("a") || !isFree("b") {
			t.Error("it does not hold exactly its own name")
		}

		return nil
	})
	if err != nil || !isFree("a") {
		t.Errorf("it is not released: %v", err)
	}
}
