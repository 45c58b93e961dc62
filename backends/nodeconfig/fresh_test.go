package nodeconfig

import (
	"context"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// queryingHandler observes through a cached command.
type queryingHandler struct{ nodetest.Setting }

func (queryingHandler) Observe(ctx context.Context, r handler.Request) (declared, observed drift.State, err error) {
	out, err := r.Query.Run(ctx, command.Cmd{Argv: []string{"value"}, Query: true})
	if err != nil {
		return nil, nil, err
	}
	path := drift.Path{"value"}
	return drift.State{{Path: path, Value: r.Params["value"]}}, drift.State{{Path: path, Value: string(out)}}, nil
}

// valueRunner serves the query of queryingHandler.
type valueRunner struct {
	command.Runner
	value *string
}

func (v valueRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if c.Argv[0] == "value" {
		return []byte(*v.value), nil
	}
	return v.Runner.Run(ctx, c)
}

func TestTarget_freshUnderTheLock(t *testing.T) {
	f := newFixture(t)
	value := "old"
	f.Env.Handlers = plugin.NewRegistry[handler.Handler]("handler")
	f.Env.Handlers.Register("setting", queryingHandler{f.Handler})
	run := valueRunner{f.Systemd, &value}
	fresh := func(t testing.TB, run command.Runner) drift.Planner {
		env := f.Env
		env.Run = run
		ts, err := targets(t.Context(), env, []plugin.Doc{nodetest.Document("one.yaml", settingDoc+services)})
		if err != nil {
			t.Fatal(err)
		}
		return ts[0].(drift.Planner)
	}
	contract.Target(t, contract.Targets{
		New:  func(t testing.TB, run command.Runner) []drift.Target { return []drift.Target{fresh(t, run)} },
		Run:  run,
		Root: f.Env.Root,
		Drifted: func(t testing.TB) (drift.Planner, func()) {
			return fresh(t, run), func() { value = "new" }
		},
	})
}
