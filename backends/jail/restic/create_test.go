package restic_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/backends/jail/restic"
)

func (f *fixture) expectKeys(want int) {
	f.Helper()

	if keys := strings.Fields(f.shell(`ls "$RESTIC_REPOSITORY/keys"`)); len(keys) != want {
		f.Fatalf("got the keys %q, want %d", keys, want)
	}
}

func TestCreate_onSeveralHostsAtOnce(t *testing.T) {
	f := newFixture(t)

	hosts := []string{"one", "two", "three"}
	results := make([]error, len(hosts))

	var creating sync.WaitGroup
	for i, host := range hosts {
		creating.Go(func() { results[i] = f.Create(t.Context(), host) })
	}

	creating.Wait()

	if !slices.Contains(results, nil) {
		t.Fatalf("no host has created it: %v", results)
	}

	f.expectKeys(1)
	f.shell("restic backup .")
}

func TestCreate_continuesOnlyItsOwnWork(t *testing.T) {
	f := newFixture(t)

	// What is left if the agent of the host one is killed after its first step.
	f.shell(`RESTIC_PASSWORD=$(printf '%s\none' "$RESTIC_PASSWORD" | sha256sum | cut -d' ' -f1) restic init`)

	if _, err := f.store("own"); !restic.MayBeMissing(err) {
		t.Fatalf("a backup: %v", err)
	}

	expectError(t, f.Create(t.Context(), "one"), "")
	f.shell("echo of-the-operator | restic key add")

	if err := f.Create(t.Context(), "one"); !errors.Is(err, restic.ErrNotCreated) {
		t.Errorf("for a complete repository: got %v, want ErrNotCreated", err)
	}

	f.expectKeys(2)
}
