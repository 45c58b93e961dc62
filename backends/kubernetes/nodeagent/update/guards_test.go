package update

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

const withSecret = "secrets: [{namespace: ns, name: s, as: s}], rollout: {}"

// attemptAtDesired returns the state of a node that is about to apply what is declared.
func (n *node) attemptAtDesired() *state {
	c := n.Desired("one")

	revision, err := c.Revision()
	must.NoError(n.t, err)

	s := n.manager.store.stateOf(c)
	s.Attempt = &attempt{Revision: revision, Rollout: *c.Rollout}

	return s
}

func (n *node) batchOf(s *state) *batch {
	return &batch{members: []*state{s}, watchdog: n.manager.store.watchdog(s.Name)}
}

func TestBegin_isSensitiveIfAnyRevisionIs(t *testing.T) {
	for _, holder := range []string{"none", "next", "current", "previous", "a neighbour"} {
		n := newNode(t, "rollout: {}")
		n.declare("{{ .Secrets.s.key }}", withSecret)
		secret := n.attemptAtDesired().Attempt.Revision

		if holder != "next" {
			n.declare("new", "services: [a.service], rollout: {}")
		}

		s := n.attemptAtDesired()

		switch holder {
		case "current":
			s.Current = secret
		case "previous":
			s.Previous = secret
		case "a neighbour":
			n.manager.host.Claims.Set("two", &claims.Claimant{SensitiveUnits: []string{"a.service"}})
		}

		_ = n.manager.begin(t.Context(), n.batchOf(s), []*nodeconfig.Config{n.Desired("one")}) // there is no systemd

		if s.Attempt.Sensitive != (holder != "none") {
			t.Errorf("with a Secret in %s: sensitive is %t", holder, s.Attempt.Sensitive)
		}
	}
}

func TestBegin_rollsBackOnlyWithAnUndoLog(t *testing.T) {
	n := newNode(t, "rollout: {}")

	s := n.attemptAtDesired()
	s.Attempt.Slot.Rollback = true

	if err := n.manager.begin(t.Context(), n.batchOf(s), []*nodeconfig.Config{n.Desired("one")}); !strings.Contains(fmt.Sprint(err), "no undo log") {
		t.Errorf("got %v", err)
	}
}

func TestChecks_ofASensitiveUpdateQuoteNothing(t *testing.T) {
	failure := &command.ExitError{Code: 1, Stderr: "swordfish"}
	quoting := health.Check{Name: "runtime", QuotesConfig: true, Run: func(context.Context, bool) error { return failure }}

	h := healthChecker{checker: &node{checks: []health.Check{quoting}}}
	h.env.Run = command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, failure })

	for _, sensitive := range []bool{false, true} {
		a := &attempt{Sensitive: sensitive, Rollout: v1alpha1.Rollout{HealthChecks: []string{"script"}}}

		for _, err := range health.RunAll(t.Context(), h.checks(a), true) {
			if err == nil || strings.Contains(err.Error(), "swordfish") == sensitive {
				t.Errorf("sensitive: %t; got %v", sensitive, err)
			}
		}
	}
}

func TestTakeBaseline_excusesNeitherTyposNorEarlierDamage(t *testing.T) {
	for status, damage := range map[int]*baseline{127: nil, 1: {}} {
		var h healthChecker
		h.env.Log = nodetest.Log(t)
		h.env.Run = command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
			return nil, &command.ExitError{Code: status}
		})

		a := &attempt{Rollout: v1alpha1.Rollout{HealthChecks: []string{"script"}}}

		must.NoError(t, h.takeBaseline(t.Context(), &batch{members: []*state{{Attempt: a, Damage: damage}}}, nil))

		for _, applied := range []bool{false, true} {
			if err := errors.Join(health.RunAll(t.Context(), h.checks(a), applied)...); (err != nil) != applied {
				t.Errorf("exit status %d, applied: %t; got %v", status, applied, err)
			}
		}
	}
}

func TestRecord_keepsNoCopyOfARemovedSecret(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.declare("{{ .Secrets.s.key }}", withSecret)
	must.NoError(t, drift.Ensure(t.Context(), n.manager.host.Target("one", n.Desired("one")), drift.Options{}).Err)

	n.spec = "type: setting, params: {path: /etc/two, value: new}, prune: true, rollout: {}"
	s := n.attemptAtDesired()
	_ = n.manager.begin(t.Context(), n.batchOf(s), []*nodeconfig.Config{n.Desired("one")}) // there is no systemd

	w := n.manager.store.watchdog("one")
	must.NoError(t, n.manager.host.Tree.Preserve(t.Context(), w.Log(), host.Follow, "/etc/one"))

	n.manager.record(t.Context(), n.batchOf(s), s, watchdog.Committed, nil)

	records, err := w.Log().Records()
	must.NoError(t, err)

	hasCopy := slices.ContainsFunc(records, func(r *host.UndoRecord) bool { return r.File != nil })
	if hasCopy || s.Previous != nil || s.Irreversible == "" {
		t.Errorf("has a copy: %t; previous revision %v; irreversible: %q", hasCopy, s.Previous, s.Irreversible)
	}
}

func TestRun_writesNothingOnceItIsDecided(t *testing.T) {
	for name, tt := range map[string]struct {
		change  func(*run)
		wantErr string
	}{
		"the watchdog has taken over": {func(*run) {}, "was aborted"},
		"the NodeConfig is another":   {func(r *run) { r.members[0].UID = "deleted" }, "was deleted"},
	} {
		n := waitingNode(t)
		r := &run{manager: n.manager, batch: n.batchOf(n.attemptAtDesired())}

		must.NoError(t, r.watchdog.Save(t.Context(), string(watchdog.Aborted), watchdog.Update{}))
		tt.change(r)

		if _, err := r.lock(t.Context()); !strings.Contains(fmt.Sprint(err), tt.wantErr) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

type reversible struct {
	nodetest.Setting
	handler.AlwaysReversible
}

// broken is a setting that fails after its change.
type broken struct{ reversible }

func (b broken) Ensure(ctx context.Context, c handler.Call) (bool, error) {
	changed, err := b.Setting.Ensure(ctx, c)
	return changed, errors.Join(err, errors.New("it is broken"))
}

func TestFailedUpdateIsRolledBackAndNotRepeated(t *testing.T) {
	crashes := func(_ context.Context, applied bool) error {
		if applied {
			return &health.DecisiveError{Err: errors.New("it is broken")}
		}

		return nil
	}

	for name, sabotage := range map[string]func(*node){
		"a handler fails": func(n *node) { n.Env.Handlers.Register("next", broken{reversible{Setting: n.Handler}}) },
		"a check fails": func(n *node) {
			n.Env.Handlers.Register("next", reversible{Setting: n.Handler})
			n.checks = []health.Check{{Name: "app", Run: crashes}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			n := newNode(t, "rollout: {}")
			sabotage(n)

			n.spec = "type: next, params: {path: /etc/one, value: new}, rollout: {minReadySeconds: 0}"
			n.expect(v1alpha1.PhaseWaiting, "old")

			n.runUpdate()
			n.expect(v1alpha1.PhaseRolledBack, "old")

			if strings.Contains(n.report.Message, "unhealthy for") {
				t.Errorf("it was not rolled back at once: %s", n.report.Message)
			}

			n.slot.ID = 2
			n.expect(v1alpha1.PhaseRolledBack, "old")

			n.slot.ID = 0
			n.spec = strings.Replace(n.spec, "minReadySeconds: 0", "retry: 1", 1)
			n.expect(v1alpha1.PhaseWaiting, "old")
		})
	}
}

func TestRecordRollback_remembersEarlierDamage(t *testing.T) {
	n := waitingNode(t)

	s := n.attemptAtDesired()
	s.Damage = &baseline{}
	s.recordRollback(n.Env.Now(), watchdog.Result{Cause: "a test"}, nil)
	s.Attempt = nil

	must.NoError(t, n.manager.store.save(t.Context(), s))
	n.expect(v1alpha1.PhaseFailed, "old")

	n.declare("old", "rollout: {}")
	n.expect(v1alpha1.PhaseWaiting, "old") // although the host matches
}

func TestEnforcingAgainNeedsASlot(t *testing.T) {
	for spec, phase := range map[string]v1alpha1.Phase{
		"mode: Audit":                         "",
		"nodeSelector: {matchLabels: {a: b}}": v1alpha1.PhaseIdle,
	} {
		n := newNode(t, "rollout: {}")
		n.Edit(t, "edited")

		n.declare("old", "rollout: {}, "+spec)
		n.expect(phase, "edited")

		n.declare("old", "rollout: {}")
		n.expect(v1alpha1.PhaseWaiting, "edited")
	}
}

func TestStateOf_belongsToOneUID(t *testing.T) {
	n := newNode(t, "rollout: {}")

	recreated := n.Desired("one")
	recreated.UID = "other"

	if got := n.manager.Enforced(recreated); got != nil {
		t.Errorf("the revision %s of a deleted NodeConfig is enforced", got.ID)
	}
}

func TestDrainNeedsACluster(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.manager.Coordinator = nil
	n.declare("new", "rollout: {disruption: Drain}")

	if s := n.manager.Select(t.Context(), n.Desired("one")); !strings.Contains(fmt.Sprint(s.Outdated), "needs a cluster") {
		t.Errorf("got %v", s.Outdated)
	}
}

func TestSlotOfTheOtherAgentIsIgnored(t *testing.T) {
	n := waitingNode(t)
	n.manager.Kata = true
	n.slot = v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "one", Revision: n.report.UpdateRevision}}}

	n.expect(v1alpha1.PhaseWaiting, "old")
}

func TestRun_quotesNoLogWhileItReplacesASecret(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		t.Run(fmt.Sprint(sensitive), func(t *testing.T) {
			t.Parallel()

			n := newNode(t, "rollout: {}")
			n.journal = `{"MESSAGE":"bad value"}`
			n.Env.Handlers.Register("next", reversible{Setting: n.Handler})

			if sensitive {
				n.declare("{{ .Secrets.s.key }}", withSecret)

				s := n.attemptAtDesired()
				s.Current = s.Attempt.Revision
				s.Attempt = nil
				must.NoError(t, n.manager.store.save(t.Context(), s))
			}

			n.spec = "type: next, params: {path: /etc/one, value: new}, services: [a.service], rollout: {}"
			n.expect(v1alpha1.PhaseWaiting, "old")

			n.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Fails = 1 })
			n.runUpdate()
			n.manager.Select(t.Context(), n.Desired("one"))

			message := n.report.Message
			if !strings.Contains(message, "a.service") || strings.Contains(message, "bad value") == sensitive {
				t.Errorf("got %+v", n.report)
			}
		})
	}
}
