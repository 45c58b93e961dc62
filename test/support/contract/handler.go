package contract

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/parts"
)

// Handlers describes the handler under test and its test cases.
type Handlers struct {
	// New returns the handler, as in plugins/all.
	New func() handler.Handler
	// Kind is nodeconfig.Kind(), through which the suite replaces and removes resources. It cannot import
	// that package, whose own tests use this one.
	Kind plugin.Kind
	// Machine returns a real or fake Runner for the machine at root; nil if the handler
	// runs no commands.
	Machine func(t testing.TB, root string) command.Runner
	// Good cases must succeed. Together they must use every parameter.
	Good []Good
	// Bad cases must be refused.
	Bad []Bad
	// Doc is the path of the handler's page, relative to the test. It must contain
	// Table of the parameters.
	Doc string
	// Dir returns a new directory for the machine of a case; nil: a temporary one.
	Dir func(t testing.TB) string
	// May lists directories that Ensure may change in addition to its claims, such as a
	// package manager's database.
	May []string
	// NoClaims allows cases without claims, for a handler that cannot know what it changes.
	NoClaims bool
	// Reversible requires that a rollback can undo every good case.
	Reversible bool
}

// Good is a test case with valid parameters for a handler, and the set-up of a machine on which they work.
type Good struct {
	Name   string
	Params map[string]string
	// Setup prepares the empty machine before the first Ensure; nil leaves it empty.
	Setup func(t testing.TB, root string)
	// Met reports that after Setup nothing is left to do: the first Ensure also returns
	// false.
	Met bool
	// Sensitive marks the calls as sensitive.
	Sensitive bool
	// Replacement has the parameters to override so that the resource manages other objects. One case
	// needs it, unless the handler always manages the same, or none.
	Replacement map[string]string
	// Kept names the fields that pruning does not restore, such as "live".
	Kept []string
	// Inexact compares only the verdicts after pruning, because a value such as a line number may differ.
	Inexact bool
	// NoClaims is set if the resource manages no object with these parameters.
	NoClaims bool
	// Needs lists parts that this case requires.
	Needs []string
}

// Bad is a set of parameters that must be refused with an error that names Key.
type Bad struct {
	Name   string
	Params map[string]string
	Key    string
}

// described is implemented by every handler in plugins/all.
type described interface {
	handler.Handler
	handler.Describer
}

// Handler runs the contract of handlers.
func Handler(t *testing.T, c Handlers) {
	t.Helper()
	hs := &handlers{c}
	t.Run("is Described under one lower-case name", hs.name)
	t.Run("Params are complete", hs.params)
	t.Run("the page holds the table of Params", hs.documented)
	t.Run("a missing required param is named", hs.required)
	t.Run("a bad param is named and touches nothing", hs.bad)
	t.Run("a case has a replacement", hs.replaceable)

	for _, g := range c.Good {
		t.Run(g.Name, func(t *testing.T) {
			parts.Need(t, g.Needs...)
			t.Run("Validate accepts it", func(t *testing.T) { hs.valid(t, g) })
			t.Run("Ensure twice is true then false", func(t *testing.T) { hs.twice(t, g) })
			t.Run("Observe after Ensure is the same", func(t *testing.T) { hs.same(t, g) })

			t.Run("Claims cover what changes, and nothing outside root does", func(t *testing.T) {
				hs.claims(t, g)
			})

			t.Run("a Reverter records how to undo it", func(t *testing.T) { hs.undo(t, g) })
			t.Run("each object stands alone", func(t *testing.T) { hs.objects(t, g) })
			t.Run("removing it prunes it", func(t *testing.T) { hs.removed(t, g) })

			if g.Replacement != nil {
				t.Run("replacing it prunes it", func(t *testing.T) { hs.replaced(t, g) })
			}

			t.Run("before Ensure", func(t *testing.T) { hs.target(t, g, false) })
			t.Run("after Ensure", func(t *testing.T) { hs.target(t, g, true) })

			t.Run("a cancelled context returns soon and changes nothing", func(t *testing.T) {
				hs.cancelled(t, g)
			})

			t.Run("a failing Runner is an error and changed is the truth", func(t *testing.T) {
				hs.failing(t, g)
			})

			t.Run("a failing Runner is never taken for a result", func(t *testing.T) {
				hs.failingQueries(t, g)
			})

			t.Run("a sensitive call shows no text", func(t *testing.T) { hs.secret(t, g) })
		})
	}
}

type handlers struct{ Handlers }

// machine is the machine of one case.
type machine struct {
	handler   described
	outer     string // directory around root, in which nothing may change
	root      string
	run       *faults
	params    map[string]string
	sensitive bool
}

// prepare returns a new machine for a case.
func (hs *handlers) prepare(t testing.TB, g Good) machine {
	t.Helper()
	outer := ""
	if hs.Dir != nil {
		outer = hs.Dir(t)
	} else {
		outer = t.TempDir()
	}

	m := machine{outer: outer, root: filepath.Join(outer, "machine"), params: maps.Clone(g.Params), run: &faults{}}
	for _, dir := range []string{m.root, filepath.Join(outer, "etc")} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}

	if g.Setup != nil {
		g.Setup(t, m.root)
	}
	if hs.Machine != nil {
		m.run.next = hs.Machine(t, m.root)
	}

	m.handler = hs.make(t)
	m.sensitive = g.Sensitive
	return m
}

func (hs *handlers) make(t testing.TB) described {
	t.Helper()

	h, ok := hs.New().(described)
	if !ok {
		t.Fatal("the handler is not a handler.Describer")
	}

	return h
}

// call returns a Call as the engine creates it.
func (m machine) call(t testing.TB) handler.Call {
	t.Helper()
	c := Call(t, m.root, m.run, m.params)
	c.Sensitive = m.sensitive

	return c
}

// observe observes the machine as the engine does.
func (m machine) observe(ctx context.Context, t testing.TB) (declared, observed drift.State, err error) {
	t.Helper()
	return m.handler.Observe(ctx, m.call(t).Request)
}

func (m machine) ensure(ctx context.Context, t testing.TB) (changed bool, err error) {
	t.Helper()
	return m.handler.Ensure(ctx, m.call(t))
}

// Open opens the machine at root until the test ends.
func Open(t testing.TB, root string) *host.Tree {
	t.Helper()

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := tree.Close(); err != nil {
			t.Errorf("close the tree of %s: %v", root, err)
		}
	})

	return tree
}

// Machine opens the machine at root until the test ends. run executes its commands;
// nil: it has none.
func Machine(t testing.TB, root string, run command.Runner) *handler.Executor {
	t.Helper()
	return handler.NewExecutor(root, Open(t, root), run)
}

// Call returns a Call on the machine at root, which is open until the test ends.
func Call(t testing.TB, root string, run command.Runner, params map[string]string) handler.Call {
	t.Helper()
	tree := Open(t, root)

	return handler.Call{
		Request: handler.Request{
			ID:        "sample",
			Params:    params,
			Files:     &tree.View,
			Query:     command.NewReadOnly(command.NewCache(run)),
			Unclaimed: func(files []string) ([]string, error) { return files, nil },
		},
		Tree:    tree,
		Run:     run,
		Settled: func() error { return nil },
		Note:    func(sentence string) { t.Logf("noted: %s", sentence) },
		Inform:  func(sentence string) { t.Logf("informed: %s", sentence) },
	}
}

// View opens the machine at root until the test ends.
func View(t testing.TB, root string) *host.View {
	t.Helper()

	view, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := view.Close(); err != nil {
			t.Errorf("close the view of %s: %v", root, err)
		}
	})

	return view
}

// HandlerCrash kills a run of each good case before and after its step, and after each command
// that changes something. See Crash. The machine must keep all of its state below its root.
func HandlerCrash(t *testing.T, c Handlers) {
	t.Helper()

	for _, g := range c.Good {
		if g.Met {
			continue
		}

		t.Run(g.Name, func(t *testing.T) {
			parts.Need(t, g.Needs...)

			Crash(t, Crashes{
				Setup: func(t testing.TB, root string) {
					if g.Setup != nil {
						g.Setup(t, root)
					}
				},
				Run: func(ctx context.Context, root string, hook drift.Hook) drift.Result {
					return ensureWithHook(ctx, t, c, g, root, hook)
				},
				Check: func(testing.TB, string) {}, // Crash has verified that no drift is left
			})
		})
	}
}

// ensureWithHook runs a good case, and also calls hook after each command that changes something.
func ensureWithHook(ctx context.Context, t *testing.T, c Handlers, g Good, root string, hook drift.Hook) drift.Result {
	run := command.RunnerFunc(func(ctx context.Context, cmd command.Cmd) ([]byte, error) {
		out, err := c.Machine(t, root).Run(ctx, cmd)
		if !cmd.Query {
			_ = hook(ctx, 0, drift.Step{Text: cmd.Argv[0]}, &drift.Outcome{})
		}

		return out, err
	})

	target := Machine(t, root, run).Target(handler.Spec{
		ID:        "sample",
		Handler:   c.New(),
		Params:    g.Params,
		Sensitive: g.Sensitive,
	})

	return drift.Ensure(ctx, target, drift.Options{Hook: hook})
}

// Files returns a Good.Setup that writes files, given as pairs of a path and a content.
func Files(pairs ...string) func(testing.TB, string) {
	return func(t testing.TB, root string) {
		t.Helper()

		for pair := range slices.Chunk(pairs, 2) {
			name := filepath.Join(root, pair[0])
			if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(pair[1]), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}
