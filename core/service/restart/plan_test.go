package restart_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// change is a change of one value; do makes it.
type change struct {
	value *string
	do    func() (bool, error)
}

func (change) ID() string { return "one" }

func (c change) Observe(context.Context) (declared, observed drift.State, err error) {
	path := drift.Path{"value"}
	return drift.State{{Path: path, Value: "new"}}, drift.State{{Path: path, Value: *c.value}}, nil
}

func (c change) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	return []drift.Step{{
		Text: "change", Writes: []drift.Path{{"value"}},
		Do: func(context.Context) (bool, error) { return c.do() },
	}}, nil
}

// A restarting target makes a change between the steps of a restart.Plan, as the run of a NodeConfig does.
type restarting struct {
	drift.Planner

	restarts restart.Change
}

func after(p restart.Pending, change drift.Planner, units restart.Units, files []string) drift.Planner {
	return &restarting{change, restart.Change{Pending: p, Units: units, Files: files, Observe: change.Observe}}
}

func (r *restarting) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed, err = r.Planner.Observe(ctx)
	if err != nil {
		return nil, nil, err
	}

	return r.restarts.WithUnits(ctx, declared, observed)
}

func (r *restarting) Plan(ctx context.Context, found drift.Report) (steps []drift.Step, err error) {
	plan := r.restarts.Plan(ctx, found)
	if plan.MustApply {
		steps, err = r.Planner.Plan(ctx, plan.Findings)
	}

	for i, step := range steps {
		step.Field = restart.StepField
		steps[i] = plan.Track(step)
	}

	first, last := plan.Around(steps)

	return slices.Concat(first, steps, last), err
}

// fixture is a machine with a change that requires restarts.
type fixture struct {
	*nodetest.Fixture
	value    string
	tree     *host.Tree
	journal  *restart.File
	verified int
	notes    []string
}

func newFixture(t *testing.T) *fixture {
	w := nodetest.NewFixture(t)
	tree, err := host.OpenTree(w.Env.Root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })
	return &fixture{Fixture: w, value: "old", tree: tree, journal: restart.NewFile(tree, "/var/lib/keel/restart/one.json")}
}

// pending returns the restarts that changes of f require, with commands going to run.
func (f *fixture) pending(run command.Runner) restart.Pending {
	return restart.Pending{
		Query: run,
		Name:  "one", Journal: f.journal, Run: run, View: &f.tree.View, Forget: func() {},
		OnVerified: func(units int) { f.verified += units }, Note: func(sentence string) { f.notes = append(f.notes, sentence) },
	}
}

func (f *fixture) write() (bool, error) {
	changed := f.value != "new"
	f.value = "new"
	return changed, nil
}

// ensure runs once: a change made by do, then restarts of units.
func (f *fixture) ensure(t *testing.T, do func() (bool, error), units ...string) drift.Result {
	t.Helper()
	return drift.Ensure(t.Context(), after(f.pending(f.Systemd), change{&f.value, do}, restart.Units{Restart: units}, nil), drift.Options{})
}

func TestPending_contract(t *testing.T) {
	f := newFixture(t)
	if err := f.journal.Save(t.Context(), restart.Record{Phase: restart.Restarting, Units: map[string]string{"a.service": "1"}}); err != nil {
		t.Fatal(err)
	}
	contract.Target(t, contract.Targets{
		New: func(_ testing.TB, run command.Runner) []drift.Target {
			p := f.pending(run)
			return []drift.Target{after(p, change{&f.value, f.write}, restart.Units{Restart: []string{"a.service"}}, nil), p.Leftover("gone")}
		},
		Run:  f.Systemd,
		Root: f.Env.Root,
	})
}

// Two targets share one record: after one has verified the restarts, the other has
// nothing to do.
func TestPending_verifiesOnce(t *testing.T) {
	f := newFixture(t)
	if res := f.ensure(t, f.write, "a.service", "b.service"); res.Err != nil || !res.Changed {
		t.Fatalf("changed %t, error %v", res.Changed, res.Err)
	}
	f.Restarts(t, "daemon-reload", "restart a.service", "restart b.service")
	if f.verified != 2 {
		t.Errorf("%d restarts verified, want 2", f.verified)
	}
	if res := drift.Ensure(t.Context(), f.pending(f.Systemd).Leftover("gone"), drift.Options{}); res.Err != nil || res.Changed {
		t.Errorf("leftover: changed %t, error %v", res.Changed, res.Err)
	}
	f.Restarts(t)
}

// A leftover record drops units that systemd does not know, unless systemd cannot be
// reached.
func TestLeftover_misspelt(t *testing.T) {
	for name, reached := range map[string]bool{"systemd responds": true, "systemd cannot be reached": false} {
		f := newFixture(t)
		if err := f.journal.Save(t.Context(), restart.Record{Phase: restart.Restarting, Units: map[string]string{"a.service": fmt.Sprintf("%032x", 1), "shd": ""}}); err != nil {
			t.Fatal(err)
		}
		f.Systemd.Change(t, func(u *contract.SystemdState) { u.Chroot = !reached })
		res := drift.Ensure(t.Context(), f.pending(f.Systemd).Leftover("gone"), drift.Options{})
		_, open, err := f.journal.Load(t.Context())
		if err != nil || (res.Err == nil) != reached || open == reached {
			t.Errorf("%s: error %v, journal open: %t, %v", name, res.Err, open, err)
		}
		if reached {
			f.Restarts(t, "restart a.service")
		}
	}
}

// A unit that runs although it is masked keeps its previous configuration. The restart or
// reload stays pending, with an error each time, until the unit is unmasked, stopped, or no
// longer listed.
func TestAfter_maskedUnit(t *testing.T) {
	masks := func(masked bool) func(*contract.SystemdState) {
		return func(u *contract.SystemdState) { u.Units["a.service"].Masked = masked }
	}
	for _, units := range []restart.Units{{Restart: []string{"a.service"}}, {Reload: []string{"a.service"}}} {
		for _, tt := range []struct {
			name   string
			settle func(*contract.SystemdState)
			units  restart.Units
			log    []string
		}{
			{"unmasked", masks(false), units, []string{units.String()}},
			{"stopped", func(u *contract.SystemdState) { u.Units["a.service"].Active = "inactive" }, units, nil},
			{"no longer listed", masks(true), restart.Units{}, nil},
		} {
			t.Run(units.String()+" "+tt.name, func(t *testing.T) {
				f := newFixture(t)
				f.boot(t)
				f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["a.service"].Reloads = true })
				f.Systemd.Change(t, masks(true))
				ensure := func(units restart.Units) error {
					p := f.pending(f.Systemd)
					p.Query = f.Systemd
					return drift.Ensure(t.Context(), after(p, change{&f.value, f.write}, units, nil), drift.Options{}).Err
				}
				for range 3 {
					if err := ensure(units); err == nil || !strings.Contains(err.Error(), "it is masked and runs with its previous configuration: unmask or stop it") {
						t.Errorf("got %v", err)
					}
				}
				f.Restarts(t, "daemon-reload")
				f.Systemd.Change(t, tt.settle)
				for range 2 {
					if err := ensure(tt.units); err != nil {
						t.Error(err)
					}
				}
				f.Restarts(t, tt.log...)
			})
		}
	}
}

// Another target of the pass may stop the unit between the change and its restart. It stays
// stopped.
func TestAfter_stoppedBeforeItsRestart(t *testing.T) {
	f := newFixture(t)
	run := drift.Begin(t.Context(), after(f.pending(f.Systemd), change{&f.value, f.write}, restart.Units{Restart: []string{"a.service"}}, nil), drift.Options{})
	f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units["a.service"].Active = "inactive" })
	if res := run.Finish(t.Context()); res.Err != nil || !res.Changed {
		t.Errorf("changed %t, error %v", res.Changed, res.Err)
	}
	if diff := cmp.Diff([]string{"a.service is not running, so it is not restarted"}, f.notes); diff != "" {
		t.Error(diff)
	}
	if res := f.ensure(t, f.write, "a.service"); res.Err != nil || res.Changed {
		t.Errorf("the next run: changed %t, error %v", res.Changed, res.Err)
	}
	f.Restarts(t, "daemon-reload")
}

// A dry run fails if systemd cannot be reached, and notes stopped and missing units.
func TestAfter_dryRun(t *testing.T) {
	const stopped = "a.service is not running, so it is not restarted"
	const masked = "a.service is masked but still running: unmask or stop it, unless this run does so"
	const missing = "a.service does not exist on this host: correct the name, unless this run installs it"
	of := func(a, b string) contract.SystemdState {
		return contract.SystemdState{Units: map[string]*contract.SystemdUnit{"a.service": {Type: "simple", Active: a}, "b.service": {Type: "simple", Active: b}}}
	}
	for _, tt := range []struct {
		name  string
		units []string
		paths []string
		state contract.SystemdState
		notes []string
		fails bool
	}{
		{"all well", []string{"a.service"}, nil, of("active", "active"), nil, false},
		{"a misspelt unit", []string{"a.service"}, nil, contract.SystemdState{}, []string{missing}, false},
		{"a stopped unit", []string{"a.service", "b.service"}, nil, of("inactive", "failed"), []string{stopped}, false},
		{"a masked unit", []string{"a.service"}, nil, contract.SystemdState{Units: map[string]*contract.SystemdUnit{"a.service": {Masked: true, Active: "active"}}}, []string{masked}, false},
		{"no systemd for a restart", []string{"a.service"}, nil, contract.SystemdState{Chroot: true}, nil, true},
		{"no systemd for a reload", nil, []string{"/etc/systemd/system/a.service"}, contract.SystemdState{Chroot: true}, nil, true},
	} {
		f := newFixture(t)
		f.boot(t)
		f.Systemd.Change(t, func(u *contract.SystemdState) { *u = tt.state })
		res := drift.Ensure(t.Context(), after(f.pending(f.Systemd), change{&f.value, f.write}, restart.Units{Restart: tt.units}, tt.paths), drift.Options{DryRun: true})
		if (res.Err != nil) != tt.fails || tt.fails && !strings.Contains(res.Err.Error(), "keel node restarts drop one") {
			t.Errorf("%s: error %v", tt.name, res.Err)
		}
		if diff := cmp.Diff(tt.notes, f.notes); diff != "" {
			t.Errorf("%s: notes (-want +got):\n%s", tt.name, diff)
		}
		f.Restarts(t)
	}
}

// TestAfter_wait: a change that must wait leaves the journal unchanged in every phase,
// unless it has changed something.
func TestAfter_wait(t *testing.T) {
	ensuring := restart.Record{Phase: restart.Ensuring, Units: map[string]string{"b.service": ""}}
	restarting := restart.Record{Phase: restart.Restarting, Units: map[string]string{"a.service": "1"}, Order: []string{"a.service"}}
	again := restart.Record{Phase: restart.Ensuring, Units: map[string]string{"a.service": "1"}, Order: []string{"a.service"}, Reload: true}
	marked := restart.Record{Phase: restart.Ensuring, Units: map[string]string{"a.service": ""}, Order: []string{"a.service"}, Reload: true}
	tests := []struct {
		name    string
		before  *restart.Record
		changed bool
		want    *restart.Record
	}{
		{"no journal", nil, false, nil},
		{"ensuring", &ensuring, false, &ensuring},
		{"restarting", &restarting, false, &restarting},
		{"no journal, changed", nil, true, &marked},
		{"restarting, changed", &restarting, true, &again},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			if tt.before != nil {
				if err := f.journal.Save(t.Context(), *tt.before); err != nil {
					t.Fatal(err)
				}
			}
			res := f.ensure(t, func() (bool, error) {
				return tt.changed, &drift.Wait{Reason: "another program holds the lock", Until: time.Unix(1, 0)}
			}, "a.service")
			if wait := new(drift.Wait); !errors.As(res.Err, &wait) {
				t.Errorf("error %v, want the Wait", res.Err)
			}
			f.Restarts(t)
			var got *restart.Record
			if rec, open, err := f.journal.Load(t.Context()); err != nil {
				t.Fatal(err)
			} else if open {
				got = &rec
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("journal (-want +got):\n%s", diff)
			}
		})
	}
}

// If the journal cannot be restored, the result is an error, not a Wait: the record
// stays.
func TestAfter_waitWithoutRestoring(t *testing.T) {
	f := newFixture(t)
	full := errors.New("no space left on device")
	p := f.pending(f.Systemd)
	j := &memory{}
	p.Journal = j
	res := drift.Ensure(t.Context(), after(p, change{&f.value, func() (bool, error) {
		j.err = full
		return false, &drift.Wait{Reason: "another program holds the lock"}
	}}, restart.Units{Restart: []string{"a.service"}}, nil), drift.Options{})
	if wait := new(drift.Wait); !errors.Is(res.Err, full) || errors.As(res.Err, &wait) {
		t.Errorf("error %v, want %v and no Wait", res.Err, full)
	}
}

// The lock is released between a restart and its verification. A change that another process
// records in between must not be cleared.
func TestAfter_journalModifiedBeforeVerification(t *testing.T) {
	f := newFixture(t)
	run := drift.Begin(t.Context(), after(f.pending(f.Systemd), change{&f.value, f.write}, restart.Units{Restart: []string{"a.service"}}, nil), drift.Options{})
	run.RunDeferred(t.Context())
	if err := f.journal.Save(t.Context(), record(restart.Ensuring, "b.service")); err != nil {
		t.Fatal(err)
	}
	res := run.Finish(t.Context())
	if _, open, _ := f.journal.Load(t.Context()); res.Err == nil || !open {
		t.Errorf("error %v, restart pending: %t", res.Err, open)
	}
}

// flakyJournal fails one of its calls of Load and Save.
type flakyJournal struct {
	restart.Journal

	callsLeft int
}

func (j *flakyJournal) Load(ctx context.Context) (restart.Record, bool, error) {
	j.callsLeft--
	if j.callsLeft == 0 {
		return restart.Record{}, false, io.ErrUnexpectedEOF
	}

	return j.Journal.Load(ctx)
}

func (j *flakyJournal) Save(ctx context.Context, r restart.Record) error {
	j.callsLeft--
	if j.callsLeft == 0 {
		return io.ErrUnexpectedEOF
	}

	return j.Journal.Save(ctx, r)
}

func TestAfter_changesNothingWithoutItsJournal(t *testing.T) {
	for failingCall, want := range map[int]string{0: "new", 1: "old", 2: "old", 3: "old"} { // none, Observe, Plan, Save
		f := newFixture(t)
		p := f.pending(f.Systemd)
		p.Journal = &flakyJournal{Journal: f.journal, callsLeft: failingCall}
		target := after(p, change{&f.value, f.write}, restart.Units{Restart: []string{"a.service"}}, nil)

		if res := drift.Ensure(t.Context(), target, drift.Options{}); f.value != want || (res.Err == nil) != (want == "new") {
			t.Errorf("call %d fails: got %s, %v", failingCall, f.value, res.Err)
		}
	}
}

func TestAfter_keepsItsJournalUntilTheCallerConfirms(t *testing.T) {
	for _, verdict := range []error{nil, io.EOF} {
		f := newFixture(t)
		p := f.pending(f.Systemd)
		p.Confirm = func(context.Context) error { return verdict }
		target := after(p, change{&f.value, f.write}, restart.Units{Restart: []string{"a.service"}}, nil)

		res := drift.Ensure(t.Context(), target, drift.Options{})
		if _, open, _ := f.journal.Load(t.Context()); !errors.Is(res.Err, verdict) || open != (verdict != nil) {
			t.Errorf("after %v: open is %t, with the error %v", verdict, open, res.Err)
		}
	}
}

func TestPending_leavesDownWhatTheChangeHasStopped(t *testing.T) {
	for state, wantRestarts := range map[string]int{"active": 1, "failed": 0} {
		f := newFixture(t)
		contract.Files("run/systemd/system/a", "")(t, f.Env.Root)
		f.Systemd.Change(t, func(all *contract.SystemdState) { all.Units["a.service"].Active = state })

		p := f.pending(f.Systemd)
		p.Stops = []string{"a.service"}

		res := drift.Ensure(t.Context(), after(p, change{&f.value, f.write}, restart.Units{Restart: p.Stops}, nil), drift.Options{})
		if res.Err != nil || f.verified != wantRestarts {
			t.Errorf("%s: %d restarts, %v", state, f.verified, res.Err)
		}
	}
}

// A laterDocument is a restart.Forecast that may get a step which installs any unit.
type laterDocument struct{ installs bool }

func (l *laterDocument) MayChangeUnit(string, bool) bool { return l.installs }

func (*laterDocument) AddRestart() {}

func (*laterDocument) ExpectRestart(...string) {}

func (l *laterDocument) MayRepairUnit(string) bool { return l.installs }

func TestAfter_dryRunAcceptsAFailedUnitThatThePassRestarts(t *testing.T) {
	for restarted, fails := range map[string]bool{"a": false, "b": true} {
		f := newFixture(t)
		f.boot(t)
		f.Systemd.Change(t, func(all *contract.SystemdState) { all.Units["a.service"].Active = "failed" })

		pending := f.pending(f.Systemd)
		pending.Forecast = forecast.New(&f.tree.View)

		begin := func(value, unit string) *drift.PassRun {
			target := after(pending, change{&value, f.write}, restart.Units{Restart: []string{unit}}, nil)
			return drift.Begin(t.Context(), target, drift.Options{DryRun: true})
		}

		unchanged := begin("new", "a.service")
		changed := begin("old", restarted)

		if err := errors.Join(unchanged.Finish(t.Context()).Err, changed.Finish(t.Context()).Err); (err != nil) != fails {
			t.Errorf("with a restart of %s: got %v", restarted, err)
		}
	}
}

func TestAfter_dryRunRefusesAUnitThatNoStepBrings(t *testing.T) {
	masked := map[string]*contract.SystemdUnit{"a.service": {Masked: true, Active: "active"}}

	for name, tt := range map[string]struct {
		units    map[string]*contract.SystemdUnit
		installs bool
		final    bool
		fails    bool
	}{
		"missing":         {fails: true},
		"masked":          {units: masked, fails: true},
		"installed later": {installs: true},
		"pruned":          {final: true},
	} {
		f := newFixture(t)
		f.boot(t)
		f.Systemd.Change(t, func(u *contract.SystemdState) { u.Units = tt.units })

		later := &laterDocument{}

		pending := f.pending(f.Systemd)
		pending.Forecast = later
		pending.Final = tt.final

		target := after(pending, change{&f.value, f.write}, restart.Units{Restart: []string{"a.service"}}, nil)
		run := drift.Begin(t.Context(), target, drift.Options{DryRun: true})
		later.installs = tt.installs

		if err := run.Finish(t.Context()).Err; (err != nil) != tt.fails {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
