package transaction

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/statetest"
)

func withChecks(checks ...string) history.Document {
	return history.Document{HealthChecks: &history.HealthChecks{Checks: checks, UnhealthyTimeout: time.Hour, Deadline: time.Hour}}
}

func TestEnsure_aCheckedApplyThatMustNotStart(t *testing.T) {
	for want, prepare := range map[string]func(fixture){
		"":              func(f fixture) { f.tx.DryRun = true },
		"needs systemd": func(f fixture) { f.tx.env.Root = "/" },
		"not confirmed yet": func(f fixture) {
			f.Boot()
			f.Write("/var/lib/keel/watchdog/confirm/pending", "")
		},
	} {
		f := newFixture(t, Options{})
		prepare(f)

		f.ExpectError(f.run(fake{doc: withChecks()}), want)
		f.Expect("/etc/motd", "old")
	}
}

// drifting is in sync only at the first look.
type drifting struct{ fake }

func (d *drifting) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	defer func() { d.done = false }()
	return d.fake.Observe(ctx)
}

func TestEnsure_makesNoChangeThatHasMissedItsHealthChecks(t *testing.T) {
	f := newFixture(t, Options{})
	target := &drifting{fake{doc: withChecks(), done: true, do: func() error { return f.Put(f.tx, "/etc/motd", "new") }}}

	f.ExpectError(f.tx.Ensure(t.Context(), target).Err, "run the command again")
	f.Expect("/etc/motd", "old")
}

func TestEnsure_tellsTheWatchdogOfSecrets(t *testing.T) {
	f := booted(t, Options{})

	doc := withChecks()
	doc.Sensitive = true

	var update watchdog.Update
	f.ExpectError(f.run(fake{doc: doc, do: func() error {
		f.Must(f.tx.Watchdog.Load(string(watchdog.Pending), &update))

		if got := history.Open(f.Tree).Latest()["a"]; !got.Sensitive || got.Watchdog != watchdog.Apply {
			t.Errorf("after a crash, the history would have %+v", got.Document)
		}

		return f.Put(f.tx, hosttest.Keys, "")
	}}), "rolled back: "+lockout)

	f.Must(CheckIdle(f.Env(), f.Tree))

	if !update.Sensitive {
		t.Error("it may quote the log of a unit")
	}
}

func TestEnsure_reportsAHostThatDoesNotRecover(t *testing.T) {
	f := booted(t, Options{})
	f.OnCommand = func(c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "sh" && f.Read("/broken") == "" {
			return nil, &command.ExitError{Code: 1, Stderr: "hunter2"}
		}

		return nil, nil
	}

	doc := withChecks("check")
	doc.Sensitive = true

	target := &fake{doc: doc}
	target.do = func() error {
		f.Write("/broken", "")
		f.tx.current.HealthChecks.Deadline = 0

		return errors.Join(f.Put(f.tx, "/etc/motd", "new"), fs.ErrInvalid)
	}

	err := f.tx.Ensure(t.Context(), target).Err

	if f.ExpectError(err, "still failing"); strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}

func TestNoteFailingChecks(t *testing.T) {
	for _, tt := range []struct {
		name     string
		options  Options
		isImage  bool
		isAlone  bool
		isInSync bool
		want     []string
	}{
		{name: "after another document", want: []string{"site"}},
		{name: "in a dry run", options: Options{DryRun: true}},
		{name: "without health checks", options: Options{SkipRollout: true}},
		{name: "in an image", isImage: true},
		{name: "without another document", isAlone: true},
		{name: "without drift", isInSync: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := booted(t, tt.options)
			if tt.isImage {
				f = newFixture(t, tt.options)
			}

			f.OnCommand = func(c command.Cmd) ([]byte, error) {
				if c.Argv[0] == "sh" && strings.HasSuffix(c.Argv[2], "site") {
					return nil, &command.ExitError{Code: 1}
				}

				return nil, nil
			}

			targets := []drift.Target{&fake{}, &fake{doc: withChecks("site"), done: tt.isInSync}}
			if tt.isAlone {
				targets = targets[1:]
			}

			f.tx.NoteFailingChecks(t.Context(), targets...)

			if got := f.tx.failingChecks["a"]; !slices.Equal(got, tt.want) {
				t.Fatalf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestEnsure_recordsWhichChecksNeedAnEarlierDocument(t *testing.T) {
	f := booted(t, Options{})
	f.tx.failingChecks = map[string][]string{"a": {"site"}}

	// The fake host has no watchdog that could confirm the change, so the change fails instead.
	f.ExpectError(f.run(fake{doc: withChecks("site", "gateway"), do: func() error { return fs.ErrInvalid }}), "rolled back")

	if got := history.Open(f.Tree).Latest()["a"].HealthChecks; !slices.Equal(got.Dependent, []string{"site"}) {
		t.Errorf("got %+v", got)
	}
}

func TestAdmit_addsNothingToAChangeThatIsBeingReverted(t *testing.T) {
	f := booted(t, Options{ConfirmWithin: time.Hour})

	for _, content := range []string{"first", "second"} {
		f.Must(f.tx.Ensure(t.Context(), &fake{do: func() error { return f.Put(f.tx, "/etc/motd", content) }}).Err)
	}

	f.Must(f.tx.confirmation.watchdog.Abort(t.Context(), "a test"))
	f.ExpectError(f.run(fake{}), "the watchdog is reverting")
	f.Expect("/etc/motd", "second")
}

func TestAbort_leavesANewerWatchdogAlone(t *testing.T) {
	f := booted(t, Options{})
	statetest.PutNewer(t, f.Root+"/var/lib/keel/watchdog/confirm/pending")

	_, err := Abort(t.Context(), f.Env(), f.Tree, "a test")
	statetest.ExpectNewer(t, err)
}

func TestConfirm_withoutAChange(t *testing.T) {
	f := booted(t, Options{})

	if confirmed, err := Confirm(t.Context(), f.Env(), f.Tree); confirmed || err != nil {
		t.Errorf("got %t, %v", confirmed, err)
	}
}
