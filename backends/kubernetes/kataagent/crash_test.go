package kataagent

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
)

// hookedEnv calls a drift.Hook around each mutating request and command.
type hookedEnv struct {
	nodeAPI
	next command.Runner
	hook drift.Hook
}

func (e hookedEnv) do(ctx context.Context, text string, f func() error) error {
	step := drift.Step{Text: text}
	if err := e.hook(ctx, 0, step, nil); err != nil {
		return err
	}
	err := f()
	return errors.Join(err, e.hook(ctx, 0, step, &drift.Outcome{Err: err}))
}

func (e hookedEnv) patch(ctx context.Context, n node, changes map[string]any) (now node, err error) {
	err = e.do(ctx, "patch the Node", func() (err error) {
		now, err = e.nodeAPI.patch(ctx, n, changes)
		return err
	})
	return now, err
}

func (e hookedEnv) Run(ctx context.Context, c command.Cmd) (out []byte, err error) {
	if c.Query {
		return e.next.Run(ctx, c)
	}
	err = e.do(ctx, c.String(), func() (err error) {
		out, err = e.next.Run(ctx, c)
		return err
	})
	return out, err
}

// changesAfterA are the changes that restart the service after content A, and their results.
func changesAfterA() []tick {
	return []tick{
		{what: "new content", change: source("B"), file: "B", record: "B B:done"},
		{what: "no source", change: noSource, file: "-", record: "absent absent:done"},
		{what: "no reference", change: noRef, file: "-", record: "no label"},
	}
}

// Killing the agent between any two actions must not change the number of restarts.
func TestTarget_killed(t *testing.T) {
	for _, tt := range changesAfterA() {
		t.Run(tt.what, func(t *testing.T) {
			contract.Crash(t, contract.Crashes{
				Setup: func(tb testing.TB, dir string) {
					fx := newFixture(tb, dir)
					source("A")(t, fx)
					if res := fx.run(tb); res.Err != nil || fx.restarts(tb) != 1 {
						tb.Fatalf("the first content: %v", res.Err)
					}
					tt.change(t, fx)
				},
				Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
					w := openFixture(dir)
					e := hookedEnv{&fakeAPI{fixture: w}, w.systemd, hook}
					return drift.Ensure(ctx, w.target(t, e, e), drift.Options{Hook: func(ctx context.Context, i int, step drift.Step, o *drift.Outcome) error {
						if strings.Contains(step.Text, directory) { // hookedEnv covers the other steps
							return hook(ctx, i, step, o)
						}
						return nil
					}})
				},
				Check: func(tb testing.TB, dir string) {
					w := openFixture(dir)
					file, record := w.summary(tb)
					if n := w.restarts(tb); n != 1 || file != tt.file || record != tt.record {
						tb.Errorf("%d restarts, file %s, record %q, want 1, %s, %q", n, file, record, tt.file, tt.record)
					}
				},
			})
		})
	}
}
