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
		if !isHarmless(c, s.Params) && !slices.ContainsFunc(records(), beyondFiles) {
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

// isHarmless reports whether a command leaves nothing behind that an undo would have to revert.
func isHarmless(c command.Cmd, params map[string]string) bool {
	return c.Query || slices.Contains(c.Argv, "daemon-reload") || strings.HasPrefix(params["validate"], c.Argv[0])
}

// A historyWitness compares what one run does to a machine with what the run gives the history. If a change is missing
// there, keel undo takes an older, unrelated change for the newest one.
type historyWitness struct {
	machine    machine
	records    []*host.UndoRecord
	unrecorded []command.Cmd
}

// Record implements host.Recorder.
func (w *historyWitness) Record(_ context.Context, c host.Change) error {
	if !c.IsOwn() {
		w.records = append(w.records, &c.UndoRecord)
	}

	return nil
}

// Run implements command.Runner.
func (w *historyWitness) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if !isHarmless(c, w.machine.params) && !slices.ContainsFunc(w.records, beyondFiles) {
		w.unrecorded = append(w.unrecorded, c)
	}

	return w.machine.run.Run(ctx, c)
}

// check fails the test unless the history has the change, which is described by what.
func (w *historyWitness) check(t *testing.T, what string, changed bool) {
	t.Helper()

	for _, c := range w.unrecorded {
		t.Errorf("%s is missing from the history: call Call.RecordCommand before %s runs", what, c)
	}

	if changed && len(w.records) == 0 {
		t.Errorf("%s is missing from the history: the machine has changed, but nothing was recorded", what)
	}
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
