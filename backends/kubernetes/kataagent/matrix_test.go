package kataagent

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/tlspu/keel/api/kata"
)

// A tick is one run of the agent after a change.
type tick struct {
	what   string
	change func(t *testing.T, w fixture)

	file     string // afterwards: the letter of its content, or - for none
	record   string // afterwards: the annotations applied and restarted
	restarts int
	patches  int
}

func source(letter string) func(*testing.T, fixture) {
	return func(t *testing.T, fx fixture) { fx.deliver(t, ref, dropIn(letter)) }
}

func noSource(t *testing.T, fx fixture) { fx.deliver(t, ref, nil) }

func noRef(t *testing.T, fx fixture) { fx.clear(t) }

func manualEdit(letter string) func(*testing.T, fixture) {
	return func(t *testing.T, fx fixture) { fx.write(t, string(dropIn(letter))) }
}

func manualRemoval(t *testing.T, fx fixture) {
	if err := os.Remove(fx.path()); err != nil {
		t.Fatal(err)
	}
}

func both(f, g func(*testing.T, fixture)) func(*testing.T, fixture) {
	return func(t *testing.T, fx fixture) { f(t, fx); g(t, fx) }
}

// recorded sets the annotations as 5-Spot's agent writes them, or Keel's if more are given.
func recorded(applied string, restarted ...string) func(*testing.T, fixture) {
	return func(t *testing.T, fx fixture) {
		fx.set(t, func(o *objects) {
			o.Version++
			o.Keys[kata.AppliedAnnotation] = applied
			for _, text := range restarted {
				o.Keys[kata.RestartedAnnotation] = text
			}
		})
	}
}

// begun sets the record of a first write.
func begun(hash string) func(*testing.T, fixture) {
	return func(t *testing.T, fx fixture) {
		fx.set(t, func(o *objects) {
			o.Version++
			o.Keys[kata.RestartedAnnotation] = kata.Restarted{Hash: hash, Unit: service, State: kata.Pending}.String()
		})
	}
}

// TestTarget_restarts covers 5-Spot's restart table, plus the sequences in which 5-Spot's
// agent loses or repeats a restart.
func TestTarget_restarts(t *testing.T) {
	hashA := kata.Hash(dropIn("A"))
	provision := tick{"first content", source("A"), "A", "A A:done", 1, 3}
	inSync := tick{"nothing changed", nil, "A", "A A:done", 0, 0}
	scenarios := []struct {
		name  string
		ticks []tick
	}{
		{"drift", []tick{
			provision, inSync,
			{"edited by hand", manualEdit("B"), "A", "A A:done", 0, 0},
			{"removed by hand", manualRemoval, "A", "A A:done", 0, 0},
			{"other mode", func(t *testing.T, fx fixture) {
				if err := os.Chmod(fx.path(), 0o666); err != nil {
					t.Fatal(err)
				}
			}, "A", "A A:done", 0, 0},
		}},
		{"A, B, A", []tick{
			provision,
			{"B", source("B"), "B", "B B:done", 1, 2},
			{"A again", source("A"), "A", "A A:done", 1, 2},
		}},
		{"the new content is there already", []tick{
			provision,
			{"B by hand, then as source", both(manualEdit("B"), source("B")), "B", "B B:done", 1, 2},
		}},
		{"the source vanishes, agent first", []tick{
			provision,
			{"no source", noSource, "-", "absent absent:done", 1, 2},
			{"still none", nil, "-", "absent absent:done", 0, 0},
			{"no reference", noRef, "-", "no label", 0, 1},
			{"still none", nil, "-", "no label", 0, 0},
		}},
		{"the source vanishes, controller first", []tick{
			provision,
			{"no source, no reference", both(noSource, noRef), "-", "no label", 1, 2},
			{"still none", nil, "-", "no label", 0, 0},
		}},
		{"the source comes back", []tick{
			provision,
			{"no source", noSource, "-", "absent absent:done", 1, 2},
			{"A again", source("A"), "A", "A A:done", 1, 2},
		}},
		{"nothing was ever applied", []tick{
			{"no source", noSource, "-", "", 0, 0},
			{"no reference", noRef, "-", "no label", 0, 1},
		}},
		{"a file that nobody recorded", []tick{
			{"no source", both(noSource, manualEdit("B")), "-", "absent absent:done", 1, 3},
		}},
		{"a file of the operator", []tick{
			{"only the label", both(noSource, both(noRef, manualEdit("B"))), "B", "no label", 0, 1},
		}},
		{"killed after the first write", []tick{
			{"no reference", both(source("A"), both(manualEdit("A"), both(begun(hashA), noRef))), "-", "no label", 1, 3},
		}},
		{"after 5-Spot's agent", []tick{
			{"in sync", both(source("A"), both(manualEdit("A"), recorded(hashA))), "A", "A A:done", 0, 1},
			{"nothing changed", nil, "A", "A A:done", 0, 0},
			{"no reference", noRef, "-", "no label", 1, 2},
		}},
		{"after 5-Spot's agent, killed before its record", []tick{
			{"the file is written", both(source("A"), manualEdit("A")), "A", "A A:done", 1, 2},
		}},
		{"5-Spot's agent applied B in the meantime", []tick{
			provision,
			{"recorded", both(source("B"), both(manualEdit("B"), recorded(kata.Hash(dropIn("B"))))), "B", "B B:done", 0, 1},
		}},
		{"5-Spot's agent removed the file in the meantime", []tick{
			provision,
			{"recorded", both(noSource, both(manualRemoval, recorded(kata.Absent))), "-", "absent A:done", 0, 0},
			{"no reference", noRef, "-", "no label", 0, 1},
		}},
		{"5-Spot's agent applied it, and there is no reference", []tick{
			{"removed", both(manualEdit("A"), both(noSource, both(recorded(hashA), noRef))), "-", "no label", 0, 1},
		}},
		{"a Node without label and annotations", []tick{
			{"a file by hand", manualEdit("B"), "B", "no label", 0, 0},
		}},
		{"annotations that nobody understands", []tick{
			provision,
			{"applied", recorded("garbage"), "A", "A A:done", 1, 2},
			{"restarted", recorded(hashA, "{"), "A", "A A:done", 1, 2},
		}},
		{"another service", []tick{
			provision,
			{"which is recorded", func(t *testing.T, w fixture) {
				other := ref
				other.RestartService = "k0scontroller.service"
				w.deliver(t, other, dropIn("A"))
			}, "A", "A A:done", 0, 1},
		}},
	}
	var table strings.Builder
	out := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(out, "scenario\ttick\tfile\tannotations before\tafter\trestarts")
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			w := newFixture(t, t.TempDir())
			for _, k := range s.ticks {
				if k.change != nil {
					k.change(t, w)
				}
				_, before := w.summary(t)
				w.set(t, func(o *objects) { o.Log = nil })
				res := w.run(t)
				if res.Err != nil {
					t.Fatalf("%s: %v", k.what, res.Err)
				}
				got := k
				got.file, got.record = w.summary(t)
				got.restarts = w.restarts(t)
				w.set(t, func(o *objects) { got.patches = len(o.Log) })
				_, _ = fmt.Fprintf(out, "%s\t%s\t%s\t%s\t%s\t%d\n", s.name, k.what, got.file, before, got.record, got.restarts)
				if got.file != k.file || got.record != k.record || got.restarts != k.restarts || got.patches != k.patches {
					t.Errorf("%s:\ngot  file %s, record %q, %d restarts, %d patches\nwant file %s, record %q, %d restarts, %d patches",
						k.what, got.file, got.record, got.restarts, got.patches, k.file, k.record, k.restarts, k.patches)
				}
			}
		})
	}
	_ = out.Flush()
	t.Log("\n" + table.String())
}
