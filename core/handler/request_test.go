package handler

import (
	"context"
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

func TestRequest_carriesTheSecrecyOfItsSpec(t *testing.T) {
	l := newLamp()
	machine := l.target(t, l, nil).(*target).executor

	for _, tt := range []struct {
		spec  Spec
		hides bool
		shown string
	}{
		{Spec{}, false, `"a"`},
		{Spec{Sensitive: true}, true, "(withheld)"},
		{Spec{WithholdOutput: true}, true, `"a"`},
	} {
		req := machine.Request(tt.spec)
		if shown := req.Values().Show("a"); req.HidesOutput() != tt.hides || shown != tt.shown {
			t.Errorf("%+v: hides output = %t, shows %s", tt.spec, req.HidesOutput(), shown)
		}
	}
}

func TestRequest_allowsNothingDestructiveByDefault(t *testing.T) {
	l := newLamp()
	req := l.target(t, l, nil).(*target).executor.Request(Spec{})

	if _, err := req.Unclaimed([]string{"/etc/a"}); err == nil {
		t.Error("a file counts as unclaimed, although the claims are unknown")
	}
	if _, err := req.Query.Run(t.Context(), command.Cmd{Argv: []string{"rm"}}); err == nil || *l.queries > 0 {
		t.Errorf("a command that is no query: got %v", err)
	}
}

func TestValues_refuseWhatIsAmbiguousOrReserved(t *testing.T) {
	for _, tt := range []struct {
		read func(*Values)
		good string
		bad  []string
	}{
		{func(v *Values) { v.Path("a") }, "/opt/a", []string{"/", "opt", "/opt/../etc", "/a\nb", "/var/lib/keel/a"}},
		{func(v *Values) { v.Absent() }, "absent", []string{"Absent", ""}},
		{func(v *Values) { v.Flag("a") }, "true", []string{"yes", ""}},
		{func(v *Values) { v.Required("a", "b") }, "b", []string{""}},
		{func(v *Values) { v.Duration("a", 0, time.Hour) }, "1h", []string{"0s", "61m", "1"}},
	} {
		for _, value := range append(tt.bad, tt.good) {
			v := &Values{Params: map[string]string{"a": value, "ensure": value}}
			tt.read(v)

			if (v.Err() == nil) != (value == tt.good) {
				t.Errorf("%q: got %v", value, v.Err())
			}
		}
	}
}

// brokenTracker cannot keep the earlier state.
type brokenTracker struct{}

func (brokenTracker) Track(context.Context, Request) (Tracking, error) { return nil, fs.ErrPermission }

func TestTarget_changesNothingThatItCannotTrack(t *testing.T) {
	l := newLamp()
	setting := l.target(t, l, nil).(*target)
	setting.spec.Tracker = brokenTracker{}

	if r := drift.Ensure(t.Context(), setting, drift.Options{}); !errors.Is(r.Err, fs.ErrPermission) || *l.on {
		t.Errorf("got %v, and on = %t", r.Err, *l.on)
	}
}
