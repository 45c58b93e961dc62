package update

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// guarded is a setting with a precondition.
type guarded struct {
	reversible
	check func(path string) error
}

func (g guarded) Ensure(ctx context.Context, c handler.Call) (bool, error) {
	if err := g.check(c.Params["path"]); err != nil {
		return false, err
	}

	return g.Setting.Ensure(ctx, c)
}

// pair is a node that waits to write "new" to /etc/one and /etc/two, for NodeConfigs of these names.
type pair struct {
	*node
	both v1alpha1.SlotSpec
	// beforeChange is called before each change, and may fail it.
	beforeChange func(path string) error
}

func newPair(t *testing.T, purpose v1alpha1.Purpose, disruption v1alpha1.Disruption) *pair {
	t.Parallel()

	p := &pair{node: newNode(t, "rollout: {}"), beforeChange: func(string) error { return nil }}
	p.Env.Handlers.Register("next", guarded{reversible{Setting: p.Handler}, func(path string) error { return p.beforeChange(path) }})

	const spec = "type: next, params: {path: /etc/%s, value: new}, rollout: {minReadySeconds: 0, disruption: %s}"

	p.spec = fmt.Sprintf(spec, "one", disruption)
	p.others = map[string]string{"two": fmt.Sprintf(spec, "two", disruption)}

	p.both = v1alpha1.SlotSpec{
		ID:         1,
		Purpose:    purpose,
		Revisions:  []v1alpha1.SlotRevision{{NodeConfig: "one", Revision: p.reportOn("one").UpdateRevision}, {NodeConfig: "two", Revision: p.reportOn("two").UpdateRevision}},
		Disruption: disruption,
	}

	return p
}

func (p *pair) reportOn(name string) v1alpha1.NodeRollout {
	p.manager.Select(p.t.Context(), p.Desired(name))
	return *p.report
}

// expectBoth compares the phases and the files.
func (p *pair) expectBoth(want string) {
	p.t.Helper()

	one, _ := os.ReadFile(p.Env.Root + "/etc/one")
	two, _ := os.ReadFile(p.Env.Root + "/etc/two")

	if got := fmt.Sprintf("%s:%s %s:%s", p.reportOn("one").Phase, one, p.reportOn("two").Phase, two); got != want {
		p.t.Fatalf("got %q, want %q\n%+v\n%+v", got, want, p.reportOn("one"), p.reportOn("two"))
	}
}

func failsOnceApplied(name string) []health.Check {
	return []health.Check{{Name: name, Run: func(_ context.Context, applied bool) error {
		if applied {
			return &health.DecisiveError{Err: errors.New("it is broken")}
		}

		return nil
	}}}
}

func TestJoin_retriesWhatNeedsALaterConfig(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeJoin, v1alpha1.DisruptionNone)
	p.beforeChange = func(path string) (err error) {
		if path == "/etc/one" {
			_, err = os.Stat(p.Env.Root + "/etc/two")
		}

		return err
	}

	p.runBatch(p.both)
	p.expectBoth("Updated:new Updated:new")

	undo := p.both.For("two")
	undo.Purpose = v1alpha1.PurposeRepair
	undo.Rollback = true

	p.runBatch(undo)
	p.expectBoth("Updated:new RolledBack:")
}

func TestJoin_isRolledBackAsOneAndCanBeRepeated(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeJoin, v1alpha1.DisruptionNone)
	p.checks = failsOnceApplied("app")

	p.runBatch(p.both)
	p.expectBoth("Waiting:old Waiting:")

	if got := p.reportOn("two").JoinError; !strings.Contains(got, "it is broken") {
		t.Errorf("got the error %q", got)
	}

	p.checks = nil
	p.runBatch(p.both)
	p.expectBoth("Updated:new Updated:new")
}

func TestJoin_neverRetriesALockout(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeJoin, v1alpha1.DisruptionNone)
	p.beforeChange = func(string) error {
		p.beforeChange = func(string) error { return nil }
		return new(access.LockoutError)
	}

	p.runBatch(p.both)
	p.expectBoth("Waiting:old Waiting:")
}

func TestBatch_blamesOnlyAKnownCulprit(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionReboot)
	p.beforeChange = func(path string) error { return map[string]error{"/etc/two": errors.New("no")}[path] }

	p.runBatch(p.both)
	p.expectBoth("Waiting:old RolledBack:")

	if !p.reportOn("two").OwnFault {
		t.Error("the controller would suspect a combination")
	}
}

func TestBatch_triesItsSuspectsOneAtATime(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionNone)
	p.checks = failsOnceApplied(strings.Repeat("long ", maxMessage))

	p.runBatch(p.both)
	p.expectBoth("Waiting:old Waiting:")

	for _, name := range []string{"one", "two"} {
		if r := p.reportOn(name); r.Retry != v1alpha1.RetrySuspected || !strings.Contains(r.Message, "applied together: one, two") {
			t.Errorf("%s reports %+v", name, r)
		}
	}

	p.runBatch(p.both.For("two"))
	p.checks = nil
	p.runBatch(p.both.For("one"))
	p.expectBoth("Updated:new RolledBack:")

	if r := p.reportOn("one"); r.Retry != "" || !strings.HasSuffix(r.Message, "applied together: one, two") {
		t.Errorf("the combination is not reported: %+v", r)
	}
	if r := p.reportOn("two"); r.Retry != "" || r.OwnFault {
		t.Errorf("got %+v", r)
	}
}

func TestBatch_triesNothingAgainOnADamagedNode(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionNone)
	p.runBatch(p.both)

	bt := &batch{watchdog: p.manager.store.watchdog("one")}
	for _, name := range []string{"one", "two"} {
		bt.members = append(bt.members, &state{Name: name, Attempt: &attempt{Revision: new(nodeconfig.Revision)}})
	}

	p.manager.assignBlame(t.Context(), bt, false)

	if s := bt.members[0]; s.Retry != nil || s.Attempt.Bystander {
		t.Errorf("got %+v", s)
	}
}

func TestBatch_skipsOnlyTheChecksThatAllMembersSkip(t *testing.T) {
	shared := new(batch)
	for _, skipped := range [][]string{{"a", "b"}, {"b"}} {
		shared.members = append(shared.members, &state{Attempt: &attempt{Rollout: v1alpha1.Rollout{SkipChecks: skipped}}})
	}

	shared.align()

	if r := shared.first().Rollout; r.Skips("a") || !r.Skips("b") {
		t.Errorf("got %q", r.SkipChecks)
	}
}

func TestRefusedCheckPod_holdsBackOnlyANewRevision(t *testing.T) {
	for purpose, want := range map[v1alpha1.Purpose]string{
		v1alpha1.PurposeCanary: "Waiting:old Waiting:",
		v1alpha1.PurposeRepair: "Updated:new Updated:new",
	} {
		t.Run(string(purpose), func(t *testing.T) {
			p := newPair(t, purpose, v1alpha1.DisruptionNone)
			p.before.Connectivity.Pods = healthcheck.PodNetwork{Refused: true, Problem: "a webhook"}

			p.runBatch(p.both)
			p.expectBoth(want)

			if r := p.reportOn("one"); (r.Retry == v1alpha1.RetryUntested) != (r.Phase == v1alpha1.PhaseWaiting) {
				t.Errorf("got %+v", r)
			}

			p.spec = strings.Replace(p.spec, "None", "None, skipChecks: ["+v1alpha1.CheckNewPod+"]", 1)
			alone := p.slotFor("one")
			alone.Disruption = v1alpha1.DisruptionNone
			p.runBatch(alone)

			if r := p.reportOn("one"); r.Phase != v1alpha1.PhaseUpdated {
				t.Errorf("with skipChecks: %+v", r)
			}
		})
	}
}

func TestBatch_needsAllItsRevisions(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeJoin, v1alpha1.DisruptionNone)
	p.both.Revisions[1].Revision = "earlier"

	p.runBatch(p.both)
	p.expectBoth("Waiting:old Waiting:")
}

func TestBatch_rebootsOnceAfterAChange(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionReboot)
	if !p.runBatch(p.both) {
		t.Fatal("the node did not reboot")
	}

	must.NoError(t, os.Remove(p.Env.Root+"/run/keel/rollback-heartbeat"))

	_, err := p.manager.store.watchdog("one").Check(t.Context())
	must.NoError(t, err)

	if p.runBatch(v1alpha1.SlotSpec{}) {
		t.Fatal("the node rebooted twice")
	}

	p.expectBoth("Updated:new Updated:new")

	if rebooted, _ := p.manager.store.watchdog("two").Rebooted(); !rebooted {
		t.Error("an undo of the second would not reboot")
	}
}

func TestBatch_isSensitiveIfAnyMemberIs(t *testing.T) {
	shared := &batch{members: []*state{{Attempt: &attempt{}}, {Attempt: &attempt{Sensitive: true}}}}
	shared.align()

	if !shared.first().Sensitive {
		t.Error("the checks would quote a Secret")
	}
}

func TestSkipChecks(t *testing.T) {
	h := healthChecker{checker: &node{checks: failsOnceApplied("image pull (docker.io)")}}

	for skipped, want := range map[string]int{v1alpha1.CheckImagePull: 0, v1alpha1.CheckService: 1} {
		if got := len(h.checks(&attempt{Rollout: v1alpha1.Rollout{SkipChecks: []string{skipped}}})); got != want {
			t.Errorf("without %s, %d checks are left", skipped, got)
		}
	}
}

func TestTakeBaseline_requiresWhatWorkedBeforeTheDamage(t *testing.T) {
	s := &state{Attempt: &attempt{}, Damage: &baseline{}}
	s.Damage.Node.Connectivity.Pods.Paths = []healthcheck.Path{{Check: v1alpha1.CheckService}}

	h := healthChecker{env: nodetest.NewFixture(t).Env}
	must.NoError(t, h.takeBaseline(t.Context(), &batch{members: []*state{s}}, nil))

	if len(s.Attempt.Node.Connectivity.Pods.Paths) == 0 {
		t.Error("a retry would pass without the Service")
	}
}

func TestOutageElsewhere_isNamedAndVerifiesNothing(t *testing.T) {
	t.Parallel()

	n := waitingNode(t)
	n.checks = []health.Check{{Name: "DNS", Slow: true, Optional: true, Run: func(_ context.Context, applied bool) error {
		return map[bool]error{true: health.ErrUnusable}[applied]
	}}}

	n.runUpdate()
	n.expect(v1alpha1.PhaseUpdated, "new")

	if !n.report.Unverified || !strings.HasSuffix(n.report.Message, ": DNS") {
		t.Errorf("got %+v", n.report)
	}
}

func TestNewCheckSettings_tryFailedContentAgain(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionNone)
	p.checks = failsOnceApplied("app")

	p.runBatch(p.both.For("one"))
	p.runBatch(p.both.For("two"))
	p.expectBoth("RolledBack:old RolledBack:")

	p.spec = strings.Replace(p.spec, "None", "Reboot", 1)
	p.others["two"] = strings.Replace(p.others["two"], "None", "None, skipChecks: [Service]", 1)
	p.expectBoth("Waiting:old Waiting:")

	if first := p.reportOn("one").FirstRevision; first != "" {
		t.Errorf("the controller would continue the halted rollout of %s", first)
	}
}

func TestKernelArgumentThatIsOnlyWritten_needsAReboot(t *testing.T) {
	t.Parallel()

	n := newNode(t, "rollout: {}")
	n.Env.Handlers.Register("word", file.NewLine())
	n.spec = "type: word, params: {path: /etc/default/grub, match: ^GRUB, word: a=1}, rollout: {disruption: Reboot}"

	contract.Files("/etc/default/grub", "GRUB_CMDLINE_LINUX=\"a=1\"\n", "/proc/cmdline", "a=1")(t, n.Env.Root)
	n.expect(v1alpha1.PhaseUpdated, "old")

	contract.Files("/proc/cmdline", "ro")(t, n.Env.Root)
	n.expect(v1alpha1.PhaseWaiting, "old")

	if !n.runUpdate() {
		t.Error("the node did not reboot")
	}
}

func TestReport_isUnhealthyOnlyAfterAFailedUpdate(t *testing.T) {
	for _, isUndo := range []bool{false, true} {
		s := &state{Unrecovered: &unrecovered{Attempt: attempt{Slot: v1alpha1.SlotSpec{Rollback: isUndo}}}}

		if got := s.report(1, "r", v1alpha1.PhaseFailed, "").Unhealthy; got == isUndo {
			t.Errorf("undo: %t, unhealthy: %t", isUndo, got)
		}
	}
}

func TestDrain_keepsThePortsOfEvictedPods(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeCanary, v1alpha1.DisruptionDrain)
	p.podPorts = []int{8080}
	p.reportOn("one")

	p.podPorts = nil
	must.NoError(t, p.manager.Open(p.manager.host)) // as after a restart
	p.runBatch(p.both)

	if !slices.Equal(p.probedPorts, []int{8080}) {
		t.Errorf("the checker probes %v", p.probedPorts)
	}
}

func TestJoin_thatBreaksTheNodeSaysSo(t *testing.T) {
	s := &state{Attempt: &attempt{Slot: v1alpha1.SlotSpec{Purpose: v1alpha1.PurposeJoin}}}
	s.recordRollback(time.Now(), watchdog.Result{}, errors.New("no pod starts"))

	if !s.report(1, "", v1alpha1.PhaseWaiting, "").Unhealthy {
		t.Error("it counts as available")
	}

	s.Failures = []failure{{Phase: v1alpha1.PhaseFailed}}
	s.markRecovered()

	if s.Failures[0].Phase != v1alpha1.PhaseFailed {
		t.Error("its recovery has rewritten the failure of another revision")
	}
}

func TestJoin_withARebootLetsAnotherNodeConfigBeUndone(t *testing.T) {
	p := newPair(t, v1alpha1.PurposeJoin, v1alpha1.DisruptionReboot)
	p.others["two"] = strings.Replace(p.others["two"], "Reboot", "None", 1)
	p.both.Revisions[1].Revision = p.reportOn("two").UpdateRevision

	if !p.runBatch(p.both) {
		t.Fatal("the node did not reboot")
	}

	must.NoError(t, os.Remove(p.Env.Root+"/run/keel/rollback-heartbeat"))

	_, err := p.manager.store.watchdog("one").Check(t.Context())
	must.NoError(t, err)

	p.runBatch(v1alpha1.SlotSpec{})
	p.expectBoth("Updated:new Updated:new")

	undo := p.both.For("two")
	undo.Purpose = v1alpha1.PurposeRepair
	undo.Disruption = v1alpha1.DisruptionNone
	undo.Rollback = true

	p.runBatch(undo)
	p.expectBoth("Updated:new RolledBack:")
}
