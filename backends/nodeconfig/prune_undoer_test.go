package nodeconfig

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

// firewall is a third party's handler, with nothing but what the comments of Describer and Undoer ask for.
type firewall struct{ open map[string]bool }

func (firewall) Name() string { return "port" }

func (firewall) Validate(map[string]string) error { return nil }

func (firewall) Params() []handler.Param {
	return []handler.Param{{Name: "port", Kind: "int"}, {Name: "record", Kind: "path"}}
}

func (firewall) Describe(params map[string]string) handler.Resource {
	return handler.Manages(handler.Object{ID: handler.Claim{Kind: "port", Name: params["port"]}})
}

func (f firewall) Observe(_ context.Context, req handler.Request) (declared, observed drift.State, err error) {
	field := drift.Path{"open"}

	return drift.State{{Path: field, Value: true}}, drift.State{{Path: field, Value: f.open[req.Params["port"]]}}, nil
}

func (f firewall) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	changed = !f.open[c.Params["port"]]
	f.open[c.Params["port"]] = true

	if file := c.Params["record"]; file != "" {
		_, err = c.Tree.Put(ctx, file, strings.NewReader("open"), host.Attr{})
	}

	return changed, err
}

func (f firewall) Undo(_ context.Context, c handler.Call) error {
	delete(f.open, c.Params["port"])
	return nil
}

func (firewall) PreviewUndo(context.Context, handler.Request) (handler.Preview, error) {
	return handler.Preview{}, nil
}

func (f firewall) expect(t *testing.T, want ...string) {
	t.Helper()

	if diff := cmp.Diff(want, slices.Sorted(maps.Keys(f.open))); diff != "" {
		t.Errorf("open ports (-want +got):\n%s", diff)
	}
}

func newFirewallHost(t *testing.T) (recipeHost, firewall) {
	r := newRecipeHost(t)
	f := firewall{open: map[string]bool{}}
	r.Env.Handlers.Register(f.Name(), f)

	return r, f
}

const (
	telnetPort = `{type: port, params: {port: "23"}}`
	httpPort   = `{type: port, params: {port: "80"}}`
)

func TestPrune_undoesAReplacedObject(t *testing.T) {
	w, f := newFirewallHost(t)

	w.converge(t, pruned("one", telnetPort))
	w.converge(t, pruned("one", httpPort))
	f.expect(t, "80")

	w.converge(t, pruned("one"))
	f.expect(t)
}

func TestPrune_leavesOnlyTheSameObjectToOthers(t *testing.T) {
	w, f := newFirewallHost(t)

	w.converge(t, pruned("one", telnetPort, httpPort), pruned("two", httpPort))
	w.converge(t, pruned("one"), pruned("two", httpPort))
	f.expect(t, "80")
}

func TestPrune_doesNotUndoARepair(t *testing.T) {
	w, f := newFirewallHost(t)

	f.open["80"] = true
	w.converge(t, pruned("one", httpPort))

	clear(f.open)
	w.converge(t, pruned("one", httpPort))

	w.converge(t, pruned("one"))
	f.expect(t, "80")
}

func TestPrune_restoresTheFilesOfAnUndoer(t *testing.T) {
	w, f := newFirewallHost(t)

	w.converge(t, pruned("one", `{type: port, params: {port: "23", record: /etc/rule}}`))
	w.converge(t, pruned("one"))

	f.expect(t)
	w.expect(t, "/etc/rule", "")
}

// commandFirewall has no Undo. It only runs a command, and records that with its reversal.
type commandFirewall struct {
	handler.Handler
	handler.Describer
	handler.AlwaysReversible
}

func (commandFirewall) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	open := []string{"open", c.Params["port"]}

	if err := c.RecordCommand(ctx, handler.Command{Do: open, Undo: []string{"close", c.Params["port"]}}); err != nil {
		return false, err
	}

	_, err = c.Run.Run(ctx, command.Cmd{Argv: open})

	return err == nil, err
}

// If a pruning were missing from the history, keel undo would revert the change before it.
func TestPrune_isTheNewestChangeInTheHistory(t *testing.T) {
	for name, recordsCommands := range map[string]bool{"a recorded command": true, "an Undoer that records nothing": false} {
		t.Run(name, func(t *testing.T) {
			w := newRecipeHost(t)
			f := firewall{open: map[string]bool{}}

			if recordsCommands {
				w.Env.Handlers.Register(f.Name(), commandFirewall{Handler: f, Describer: f})
			} else {
				w.Env.Handlers.Register(f.Name(), f)
			}

			w.Env.Run = command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
				switch c.Argv[0] {
				case "open":
					f.open[c.Argv[1]] = true
				case "close":
					delete(f.open, c.Argv[1])
				}

				return nil, nil
			})

			a := w.open(t)
			apply := func(doc string) (number int) {
				change := transaction.New(w.Env, a.Tree, transaction.Options{})
				must.NoError(t, change.Ensure(t.Context(), a.Recording(change).Target("one", w.resolve(doc, ""))).Err)

				summary, err := change.Finish(t.Context())
				must.NoError(t, err)

				return summary.Number
			}

			a.Claims.Complete(nil, time.Time{})

			applied := apply(pruned("one", telnetPort))
			pruning := apply(pruned("one"))
			f.expect(t)

			if pruning != applied+1 {
				t.Fatalf("change %d is followed by %d", applied, pruning)
			}

			records, err := history.Open(a.Tree).Records(pruning)
			must.NoError(t, err)

			undo := revert.New(t.Context(), revert.Options{Tree: a.Tree, Run: w.Env.Run, Recorder: host.Recorders{}}, records)
			undo.Apply(t.Context(), nil)

			if problems := fmt.Sprint(undo.Problems()); recordsCommands {
				f.expect(t, "23")
			} else if !strings.Contains(problems, "cannot be undone: pruning port 23") {
				t.Errorf("the undo reports %s", problems)
			}
		})
	}
}
