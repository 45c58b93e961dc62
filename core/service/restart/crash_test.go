package restart_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
)

// steps calls a drift.Hook around actions that are not steps of a plan.
type steps struct{ hook drift.Hook }

func (s steps) do(ctx context.Context, text string, do func() error) error {
	step := drift.Step{Text: text}
	if err := s.hook(ctx, 0, step, nil); err != nil {
		return err
	}
	err := do()
	return errors.Join(err, s.hook(ctx, 0, step, &drift.Outcome{Err: err}))
}

// stepping calls the hook around each command that changes something.
type stepping struct {
	steps
	next command.Runner
}

func (s stepping) Run(ctx context.Context, c command.Cmd) (out []byte, err error) {
	if c.Query {
		return s.next.Run(ctx, c)
	}
	err = s.do(ctx, c.String(), func() (err error) {
		out, err = s.next.Run(ctx, c)
		return err
	})
	return out, err
}

// writing calls the hook around each write of the journal.
type writing struct {
	steps
	restart.Journal
}

func (w writing) Save(ctx context.Context, r restart.Record) error {
	return w.do(ctx, "save "+r.Phase, func() error { return w.Journal.Save(ctx, r) })
}

func (w writing) Clear(ctx context.Context) error {
	return w.do(ctx, "clear", func() error { return w.Journal.Clear(ctx) })
}

// crashRun changes a configuration once and completes its restarts.
func crashRun(ctx context.Context, dir string, hook drift.Hook) (res drift.Result) {
	tree, err := host.OpenTree(dir)
	if err != nil {
		return drift.Result{Err: err}
	}
	defer func() { res.Err = errors.Join(res.Err, tree.Close()) }()
	systemd := contract.Systemd{Dir: dir}
	at := steps{hook}
	w := writing{at, restart.NewFile(tree, journal)}
	_, pending, err := w.Load(ctx)
	if err != nil {
		return drift.Result{Err: err}
	}
	_, err = tree.Read("/config", 100)
	if absent := errors.Is(err, fs.ErrNotExist); absent {
		units := map[string]string{"a.service": "", "b-forgotten.service": "", "c-oneshot.service": "", "d.service": "", "e.service": ""}
		rec := restart.Record{Phase: restart.Ensuring, Units: units, Reload: true, ReloadUnits: map[string]string{"e.service": ""}}
		if err := w.Save(ctx, rec); err != nil {
			return drift.Result{Err: err}
		}
		err := at.do(ctx, "change", func() error {
			_, err := tree.Put(ctx, "/config", strings.NewReader("new\n"), host.Attr{})
			return errors.Join(err, systemd.Note("change"))
		})
		if err != nil {
			return drift.Result{Err: err}
		}
	} else if !pending {
		return drift.Result{Err: err}
	}
	return drift.Result{Changed: true, Err: restart.Pending{Journal: w, Run: stepping{at, systemd}}.Verify(ctx)}
}

func TestVerify_killedBetweenEveryTwoSteps(t *testing.T) {
	// Each happens once and in this order. The exception is a oneshot that systemd
	// unloads: it leaves no trace for the next process.
	want := regexp.MustCompile(`^change;daemon-reload;restart a.service;` +
		`(restart b-forgotten.service;){1,2}restart c-oneshot.service;restart d.service;reload e.service;$`)
	contract.Crash(t, contract.Crashes{
		Setup: func(t testing.TB, dir string) {
			systemd := contract.Systemd{Dir: dir}
			systemd.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
			systemd.Add(t, "b-forgotten.service", contract.SystemdUnit{Type: "oneshot", Forgotten: true})
			systemd.Add(t, "c-oneshot.service", contract.SystemdUnit{Type: "oneshot"})
			systemd.Add(t, "d.service", contract.SystemdUnit{Type: "simple"})
			systemd.Add(t, "e.service", contract.SystemdUnit{Type: "simple", Reloads: true})
		},
		Run: crashRun,
		Check: func(t testing.TB, dir string) {
			actions := contract.Systemd{Dir: dir}.Log(t)
			if got := strings.Join(actions, ";") + ";"; !want.MatchString(got) {
				t.Errorf("actions: %s, want %s", got, want)
			}
			if _, err := os.Stat(filepath.Join(dir, journal)); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("journal: got %v, want it gone", err)
			}
		},
	})
}
