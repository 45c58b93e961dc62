package update

import (
	"context"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/systemd"
)

func TestProbation(t *testing.T) {
	crash := &systemd.UnitError{Unit: "app.service", Cause: "exit status 1"}

	tests := []struct {
		name         string
		observations []error
		wantError    bool
	}{
		{name: "crashes once", observations: []error{nil, crash, nil}, wantError: true},
		{name: "exits", observations: []error{errUnitInactive, errUnitInactive}, wantError: true},
		{name: "is restarted twice", observations: []error{errUnitInactive, nil, errUnitInactive, nil}},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()

			n := waitingNode(t)
			n.runUpdate()

			now := n.Env.Now()
			n.Env.Now = func() time.Time { return now }
			n.restart()

			var observed error

			check := Check{Name: "app.service", Run: func(context.Context, bool) error { return observed }}
			committed := &attempt{Revision: n.manager.stateOf(n.Desired("one")).Current}

			s := *n.manager.stateOf(n.Desired("one"))
			s.Attempt = committed
			n.manager.startProbation(&s, []Check{check})

			for _, observed = range test.observations {
				now = now.Add(probationInterval)
				n.expect(v1alpha1.PhaseUpdated, "new")
			}

			// A run that succeeds does not clear the error.
			n.manager.RecordRun("one", n.manager.Select(t.Context(), n.Desired("one")), "")

			if (n.report.Error != "") != test.wantError {
				t.Errorf("got the error %q, want one: %t", n.report.Error, test.wantError)
			}
			if got := n.manager.lateError("one", "other checksum"); got != "" {
				t.Errorf("other content has the error %q", got)
			}
		})
	}
}

func TestPassingChecksDoNotHideAnIncompleteRollback(t *testing.T) {
	n := waitingNode(t)
	c := n.Desired("one")

	revision, err := c.Revision()
	if err != nil {
		t.Fatal(err)
	}

	result := rollback.Result{Cause: "kubelet crashed", Problems: []string{"/etc/two was not restored"}}

	s := n.manager.stateOf(c)
	s.Attempt = &attempt{Revision: revision}
	s.recordRollback(n.Env.Now(), result, nil)
	s.Attempt = nil

	if err := n.manager.save(t.Context(), s); err != nil {
		t.Fatal(err)
	}

	n.restart()
	n.expect(v1alpha1.PhaseFailed, "old")
	n.expect(v1alpha1.PhaseFailed, "old")
}
