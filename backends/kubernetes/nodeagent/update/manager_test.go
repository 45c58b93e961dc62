package update

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// node is the Catalog and the Coordinator of a Manager. Its host has no systemd, so an update
// fails as soon as it begins, except with runUpdate. Package test/kuberollback covers the watchdog.
type node struct {
	*nodetest.Fixture
	t         *testing.T
	manager   *Manager
	inputs    nodeconfig.Inputs
	secret    v1alpha1.Data
	spec      string
	others    map[string]string // the specs of NodeConfigs besides "one"
	deleted   string
	tombstone *nodeconfig.Config
	awaited   map[string][]string // by the name of a leaving NodeConfig
	checks    []health.Check
	before    healthcheck.Baseline
	journal   string // what journalctl prints during runUpdate
	// occupied keeps the controller from confirming a reboot, and ends the update at that point.
	occupied  bool
	stopAgent func()

	report    *v1alpha1.NodeRollout
	slot      v1alpha1.SlotSpec
	acceptErr error

	podPorts    []int
	probedPorts []int
}

// newNode returns a node that has committed /etc/one with the value "old".
func newNode(t *testing.T, rollout string) *node {
	n := &node{Fixture: nodetest.NewFixture(t), t: t, secret: v1alpha1.Data{UID: "s", ResourceVersion: "1", Values: map[string]string{"key": "old"}}}
	n.Env.Run = command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, errors.New("no systemd") })
	n.inputs.Find = func(string) (*v1alpha1.Data, error) { return &n.secret, nil }
	n.restart()
	n.Edit(t, "old")
	n.declare("old", rollout)
	n.expect(v1alpha1.PhaseUpdated, "old")
	return n
}

// Sync also plays the watchdog of runUpdate, for which the Manager waits after an abort.
func (n *node) Sync(ctx context.Context) {
	w := n.manager.store.watchdog(cmp.Or(n.slot.Leader(), "one"))

	if phase, _ := w.Phase(); phase == watchdog.Aborted && n.stopAgent != nil {
		must.NoError(n.t, w.Revert(ctx))
	}
}

func (n *node) Deleted(name string) bool                        { return name == n.deleted }
func (n *node) Names() []string                                 { return slices.Sorted(maps.Keys(n.others)) }
func (n *node) Leaving() []string                               { return slices.Sorted(maps.Keys(n.awaited)) }
func (n *node) Awaited(_ context.Context, name string) []string { return n.awaited[name] }
func (n *node) Invalidate(string)                               {}
func (n *node) Rollouts() []string                              { return nil }
func (n *node) Slot() (v1alpha1.SlotSpec, bool)                 { return n.slot, n.slot.ID > 0 }
func (*node) Register()                                         {}
func (n *node) SetRollout(_ string, r *v1alpha1.NodeRollout)    { n.report = r }

func (n *node) PodPorts(context.Context) []int { return n.podPorts }

func (n *node) Baseline(_ context.Context, _ healthcheck.Update, formerPorts []int) (healthcheck.Baseline, error) {
	n.probedPorts = formerPorts

	return n.before, nil
}

func (n *node) Checks(healthcheck.Baseline, healthcheck.Update) []health.Check {
	return slices.Clone(n.checks)
}

func (n *node) RebootConfirmed(request int64) bool {
	if n.occupied {
		n.stopAgent()
	}

	return !n.occupied && request != 0 && request == n.report.RebootRequest
}

func (n *node) Accept(context.Context, v1alpha1.SlotSpec, map[string]v1alpha1.NodeRollout) error {
	return n.acceptErr
}

func (n *node) Desired(name string) *nodeconfig.Config {
	if n.tombstone != nil && n.others[name] == "" {
		return n.tombstone
	}

	doc := nodetest.Read("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: " + name + "}\nspec: {" + cmp.Or(n.others[name], n.spec) + "}")
	return nodeconfig.New("test", doc, n.Env.Handlers).Resolve(n.inputs, n.Env.Handlers)
}

func (n *node) restart() {
	n.manager = &Manager{Env: n.Env, Catalog: n, Coordinator: n, NodeChecker: n}
	h, err := nodeconfig.OpenApplier(n.Env)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = h.Tree.Close() })
	h.Claims.Complete(nil, time.Time{})
	if err := n.manager.Open(h); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) declare(value, more string) {
	n.spec = fmt.Sprintf("type: setting, params: {path: /etc/one, value: %q}, %s", value, more)
}

// expect runs the NodeConfig as the agent does, and checks the report and /etc/one.
func (n *node) expect(phase v1alpha1.Phase, content string) {
	n.t.Helper()
	n.manager.Advance(n.t.Context(), []string{"one"})
	if s := n.manager.Select(n.t.Context(), n.Desired("one")); s.Enforce != nil {
		drift.Ensure(n.t.Context(), n.manager.host.Target("one", s.Enforce), drift.Options{})
	}
	var report v1alpha1.NodeRollout
	if n.report != nil {
		report = *n.report
	}
	if got, _ := os.ReadFile(n.Env.Root + "/etc/one"); report.Phase != phase || string(got) != content {
		n.t.Fatalf("got %q with report %+v, want %q in phase %q", got, report, content, phase)
	}
}

func TestUpdateNeedsAMatchingSlot(t *testing.T) {
	for name, change := range map[string]func(*node){
		"none": func(n *node) { n.slot.ID = 0 },
		"other revision": func(n *node) {
			n.slot.Revisions = []v1alpha1.SlotRevision{{NodeConfig: "one", Revision: n.report.CurrentRevision}}
		},
		"for a rollback":   func(n *node) { n.slot.Rollback = true },
		"not drained":      func(n *node) { n.declare("new", "rollout: {disruption: Reboot}") },
		"paused meanwhile": func(n *node) { n.declare("new", "rollout: {paused: true}") },
		"revoked":          func(n *node) { n.acceptErr = errors.New("conflict") },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, "rollout: {}")
			n.declare("new", "rollout: {}")
			n.expect(v1alpha1.PhaseWaiting, "old")
			matching := v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "one", Revision: n.report.UpdateRevision}}}
			n.slot = matching
			change(n)
			n.expect(v1alpha1.PhaseWaiting, "old")

			n.declare("new", "rollout: {}")
			n.slot, n.acceptErr = matching, nil
			n.expect(v1alpha1.PhaseFailed, "old")
		})
	}
}

func TestWaitingNodeYieldsWhatHasMoved(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.spec = "type: setting, params: {path: /etc/two, value: new}, rollout: {}"
	n.others = map[string]string{"older": "type: setting, params: {path: /etc/one, value: moved}"}

	desired := n.Desired("one")
	desired = desired.Retaining(n.manager.Enforced(desired), n.Env.Handlers)

	n.manager.host.Claims.Set("one", desired.Claimant())
	n.manager.host.Claims.Set("older", n.Desired("older").Claimant())

	if s := n.manager.Select(t.Context(), desired); s.Enforce != nil || n.report.Phase != v1alpha1.PhaseWaiting {
		t.Errorf("enforces %+v, and reports %+v", s.Enforce, n.report)
	}
}

func TestWaitingNodeKeepsItsRevision(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.spec = "type: setting, params: {path: /etc/two, value: new}, rollout: {}"
	n.restart()
	n.Edit(t, "edited")
	n.expect(v1alpha1.PhaseWaiting, "old")
	if claims := n.manager.Enforced(n.Desired("one")).Claims; !slices.Contains(claims, handler.Path("/etc/one")) {
		t.Errorf("the claims are %v", claims)
	}

	n.Edit(t, "edited")
	n.declare("new", "rollout: {}, suspend: true")
	n.expect(v1alpha1.PhaseIdle, "edited")
	n.declare("{{ .Missing }}", "rollout: {}")
	n.expect(v1alpha1.PhaseIdle, "old")
	n.declare("new", "interval: 1h")
	n.expect("", "new") // without spec.rollout
}

func TestChangedFactsNeedASlot(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.declare("{{ .Node.Labels.zone }}", "rollout: {}")
	n.inputs.Facts.Node.Labels = map[string]string{"zone": "old"}
	n.expect(v1alpha1.PhaseUpdated, "old")
	n.inputs.Facts.Node.Labels["zone"] = "new"
	n.expect(v1alpha1.PhaseWaiting, "old")
}

func TestReportDoesNotDependOnSecretData(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.declare("{{ .Secrets.s.key }}", "rollout: {}, secrets: [{namespace: ns, name: s, as: s}]")
	report := func(version, value string) string {
		n.secret.ResourceVersion, n.secret.Values["key"] = version, value
		n.expect(v1alpha1.PhaseWaiting, "old")
		return fmt.Sprintf("%+v", *n.report)
	}
	if first, second := report("2", "first"), report("2", "the second"); first != second || second == report("3", "the second") {
		t.Errorf("only the Secret's version may change the report:\n%s\n%s", first, second)
	}
	if info, err := os.Stat(n.Env.Root + watchdog.Dir + "/one/" + stateFile); err != nil || info.Mode() != 0o600 {
		t.Errorf("the stored revision is not private: %v, %v", info, err)
	}
}

// runUpdate assigns a slot for the waiting revision on a host with a fake systemd, and reports whether the
// update rebooted it.
func (n *node) runUpdate() (rebooted bool) {
	return n.runBatch(v1alpha1.SlotSpec{ID: 1, Revisions: []v1alpha1.SlotRevision{{NodeConfig: "one", Revision: n.report.UpdateRevision}}, Disruption: n.Desired("one").Rollout.Disruption})
}

// runBatch is runUpdate for any slot.
func (n *node) runBatch(s v1alpha1.SlotSpec) (rebooted bool) {
	ctx, shutdown := context.WithCancel(n.t.Context())
	defer shutdown()
	n.stopAgent = shutdown
	n.Systemd.Add(n.t, watchdog.Unit, contract.SystemdUnit{Type: "simple"})
	n.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		switch {
		case slices.Contains(c.Argv, "reboot.target"):
			rebooted = true
			shutdown()
		case c.Argv[0] == "journalctl":
			return []byte(n.journal), nil
		case c.Argv[0] == "systemctl":
			return n.Systemd.Run(ctx, c)
		}
		return nil, nil
	})
	if err := os.MkdirAll(n.Env.Root+"/etc/systemd/system", 0o755); err != nil {
		n.t.Fatal(err)
	}
	n.restart()
	n.slot = s
	n.manager.Advance(ctx, nil)
	n.slot.ID = 0
	return rebooted
}

func TestMinReadySecondsStartAgainAfterAFailedCheck(t *testing.T) {
	const minReady = 15 * time.Second

	n := newNode(t, "rollout: {}")
	n.declare("new", "rollout: {minReadySeconds: 15}")
	n.expect(v1alpha1.PhaseWaiting, "old")

	// Each check of the new revision takes ten seconds, and the second one fails.
	var rounds atomic.Int64
	start := n.Env.Now()
	n.Env.Now = func() time.Time {
		return start.Add(time.Duration(rounds.Load()) * 10 * time.Second)
	}

	var recovered, lastCheck time.Time
	flapping := func(_ context.Context, applied bool) error {
		content, err := os.ReadFile(n.Env.Root + "/etc/one")
		if err != nil || !applied || string(content) != "new" {
			return err
		}

		lastCheck = n.Env.Now()
		if rounds.Add(1) == 2 {
			recovered = n.Env.Now()
			return errors.New("connection refused")
		}

		return nil
	}
	n.checks = []health.Check{{Name: "flapping", Run: flapping}}

	n.runUpdate()
	n.expect(v1alpha1.PhaseUpdated, "new")

	if healthy := lastCheck.Sub(recovered); recovered.IsZero() || healthy < minReady {
		t.Errorf("committed %s after a failed check, want at least %s", healthy, minReady)
	}
}

// locked is a setting that changes only at boot.
type locked struct{ nodetest.Setting }

func (locked) Name() string { return "locked" }

func (locked) Ensure(context.Context, handler.Call) (bool, error) {
	return false, &handler.RebootRequiredError{Reason: "it is locked"}
}

// awaitingReboot returns a node that has committed an update whose handler requires a reboot.
func awaitingReboot(t *testing.T) *node {
	n := newNode(t, "rollout: {}")
	n.Env.Handlers.Register("locked", locked{n.Handler})
	n.spec = "type: locked, params: {path: /etc/one, value: new}, rollout: {disruption: Drain, minReadySeconds: 0}"
	if n.expect(v1alpha1.PhaseWaiting, "old"); n.runUpdate() {
		t.Fatal("Drain allowed a reboot")
	}
	n.expect(v1alpha1.PhaseUpdated, "old") // another drain would not help
	return n
}

func TestRebootOnlyIfAllowed(t *testing.T) {
	n := awaitingReboot(t)
	n.spec = strings.Replace(n.spec, "Drain", "Reboot", 1)
	if n.expect(v1alpha1.PhaseWaiting, "old"); !n.runUpdate() {
		t.Errorf("the node did not reboot: %+v", n.report)
	}
}

func TestRepairWaitsForADrain(t *testing.T) {
	n := awaitingReboot(t)
	n.Edit(t, "new") // by a manual reboot
	n.expect(v1alpha1.PhaseUpdated, "new")
	n.Edit(t, "edited")
	n.expect(v1alpha1.PhaseWaiting, "edited")
}

func TestMissingRevisionIsReported(t *testing.T) {
	n := newNode(t, "rollout: {}")
	if err := os.RemoveAll(n.Env.Root + watchdog.Dir); err != nil {
		t.Fatal(err)
	}
	n.restart()
	n.Edit(t, "edited")
	if n.expect(v1alpha1.PhaseWaiting, "edited"); !strings.Contains(n.report.Message, "none is enforced") {
		t.Errorf("got message %q", n.report.Message)
	}
}
