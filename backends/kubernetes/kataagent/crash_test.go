package kataagent

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/contract"
)

// A stepped agent calls a drift.Hook around each request and command that changes
// something.
type stepped struct {
	server
	next command.Runner
	hook drift.Hook
}

func (s stepped) do(ctx context.Context, text string, f func() error) error {
	step := drift.Step{Text: text}
	if err := s.hook(ctx, 0, step, nil); err != nil {
		return err
	}
	err := f()
	return errors.Join(err, s.hook(ctx, 0, step, &drift.Outcome{Err: err}))
}

func (s stepped) patch(ctx context.Context, n node, changes map[string]any) (now node, err error) {
	err = s.do(ctx, "patch the Node", func() (err error) {
		now, err = s.server.patch(ctx, n, changes)
		return err
	})
	return now, err
}

func (s stepped) Run(ctx context.Context, c command.Cmd) (out []byte, err error) {
	if c.Query {
		return s.next.Run(ctx, c)
	}
	err = s.do(ctx, c.String(), func() (err error) {
		out, err = s.next.Run(ctx, c)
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

// TestTarget_killed kills the agent between every two actions. The service is restarted as
// often as without a kill, also if the agent died of that restart.
func TestTarget_killed(t *testing.T) {
	for _, tt := range changesAfterA() {
		t.Run(tt.what, func(t *testing.T) {
			contract.Crash(t, contract.Crashes{
				Setup: func(tb testing.TB, dir string) {
					w := newWorld(tb, dir)
					source("A")(t, w)
					if res := w.run(tb); res.Err != nil || w.restarts(tb) != 1 {
						tb.Fatalf("the first content: %v", res.Err)
					}
					tt.change(t, w)
				},
				Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
					w := openWorld(dir)
					s := stepped{&memory{world: w}, w.systemd, hook}
					return drift.Ensure(ctx, w.target(t, s, s), drift.Options{Hook: func(ctx context.Context, i int, step drift.Step, o *drift.Outcome) error {
						if strings.Contains(step.Text, directory) { // the others call it themselves
							return hook(ctx, i, step, o)
						}
						return nil
					}})
				},
				Check: func(tb testing.TB, dir string) {
					w := openWorld(dir)
					file, record := w.summary(tb)
					if n := w.restarts(tb); n != 1 || file != tt.file || record != tt.record {
						tb.Errorf("%d restarts, file %s, record %q, want 1, %s, %q", n, file, record, tt.file, tt.record)
					}
				},
			})
		})
	}
}
