package transaction

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/systemd"
)

// A loggedDocument has one resource and one service, and logs what happens to them.
type loggedDocument struct {
	name    string
	log     *[]string
	failure func() error
}

func (d loggedDocument) ID() string { return d.name }

func (d loggedDocument) Observe(context.Context) (declared, observed drift.State, _ error) {
	for _, action := range []string{"apply", "restart"} {
		declared = append(declared, drift.Field{Path: drift.Path{action}, Value: true})
		observed = append(observed, drift.Field{Path: drift.Path{action}, Value: slices.Contains(*d.log, action+" "+d.name)})
	}

	return declared, observed, nil
}

func (d loggedDocument) Plan(context.Context, drift.Report) (steps []drift.Step, _ error) {
	for _, action := range []string{"apply", "restart"} {
		do := func(context.Context) (bool, error) {
			if d.failure != nil && d.failure() != nil {
				return false, d.failure()
			}

			*d.log = append(*d.log, action+" "+d.name)

			return true, nil
		}

		steps = append(steps, drift.Step{Field: "all", Text: action, Writes: []drift.Path{{action}}, Deferred: action == "restart", Do: do})
	}

	return steps, nil
}

func TestEnsureTogether(t *testing.T) {
	var log []string

	needsPort := func() error {
		if slices.Contains(log, "apply old") {
			return nil
		}

		return &systemd.UnitError{Unit: "b.service"}
	}

	for name, tc := range map[string]struct {
		failure func() error
		want    string
		culprit string
	}{
		"restarts last":      {want: "apply a, apply b, apply old, restart a, restart b, restart old"},
		"stops at a failure": {failure: func() error { return errors.New("no such user") }, want: "apply a", culprit: "b"},
		"needs the old port": {failure: needsPort, want: "apply a, apply old, apply b, restart a, restart b, restart old"},
	} {
		t.Run(name, func(t *testing.T) {
			log = nil

			_, err := EnsureTogether(t.Context(), []Member{
				{Target: loggedDocument{name: "a", log: &log}},
				{Target: loggedDocument{name: "b", log: &log, failure: tc.failure}},
				{Target: loggedDocument{name: "old", log: &log}},
			})

			if got := strings.Join(log, ", "); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}

			unapplied, isKnown := errors.AsType[*UnappliedError](err)
			if (err != nil) != (tc.culprit != "") || (err != nil && (!isKnown || unapplied.Target != tc.culprit)) {
				t.Errorf("got %v", err)
			}
		})
	}
}
