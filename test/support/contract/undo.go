package contract

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Recorded applies a setting as a rollout does, and returns the undo records, newest first,
// and their log. It fails the test if a command changes the machine before anything is recorded
// for it.
func Recorded(t testing.TB, root string, run command.Runner, s handler.Spec) ([]*host.UndoRecord, *host.UndoLog) {
	t.Helper()
	log := Open(t, root).UndoLog("/var/lib/keel/undo")

	records := func() []*host.UndoRecord {
		list, err := log.Records()
		if err != nil {
			t.Fatal(err)
		}

		slices.Reverse(list)
		return list
	}

	checked := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		harmless := c.Query ||
			slices.Contains(c.Argv, "daemon-reload") ||
			strings.HasPrefix(s.Params["validate"], c.Argv[0])

		if !harmless && !slices.ContainsFunc(records(), beyondFiles) {
			t.Errorf("%s runs without an undo record", c)
		}

		return run.Run(ctx, c)
	})

	s.Unclaimed = func(files []string) ([]string, error) { return files, nil }
	target := Machine(t, root, checked).WithUndo(log).Target(s)
	if err := drift.Ensure(t.Context(), target, drift.Options{}).Err; err != nil {
		t.Fatal(err)
	}

	return records(), log
}

func beyondFiles(r *host.UndoRecord) bool { return r.File == nil }

func (hs *handlers) undo(t *testing.T, g Good) {
	if _, ok := hs.New().(handler.Reverter); !ok && !hs.Reversible {
		return
	}

	m := hs.prepare(t, g)
	records, log := Recorded(t, m.root, m.run, handler.Spec{
		ID:        "sample",
		Handler:   m.handler,
		Params:    m.params,
		Sensitive: m.sensitive,
	})
	for _, r := range records {
		if r.Irreversible != "" && hs.Reversible {
			t.Errorf("%s cannot be undone", r.Irreversible)
		}
	}

	if len(records) == 0 || slices.ContainsFunc(records, beyondFiles) {
		return // undo commands need a booted host
	}

	for _, r := range records {
		if err := log.Restore(t.Context(), r); err != nil {
			t.Error(err)
		}
	}

	if changed, err := m.ensure(t.Context(), t); !changed || err != nil {
		t.Errorf("after the rollback, Ensure returns %t, %v, want the same change again", changed, err)
	}
}
