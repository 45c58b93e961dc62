package healthcheck

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/internal/process"
	"github.com/tlspu/keel/core/change/health"
)

// UnderPressure reports whether the node was unable to start an ordinary pod before the update. The causes are disk,
// memory or PID pressure, and a missing network.
func (b Baseline) UnderPressure() bool {
	return slices.ContainsFunc(b.Problems, func(condition string) bool {
		return isPressure(condition) || condition == string(corev1.NodeNetworkUnavailable)
	})
}

func (checker Checker) node(ctx context.Context) (*corev1.Node, error) {
	node := new(corev1.Node)
	return node, checker.Client.Get(ctx, types.NamespacedName{Name: checker.Node}, node)
}

func (checker Checker) checkReady(ctx context.Context) error {
	node, err := checker.node(ctx)
	if err != nil {
		return err
	}

	return readiness(node)
}

func readiness(node *corev1.Node) error {
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue {
			return nil
		}
		if c.Type == corev1.NodeReady {
			return errors.New("NotReady: " + c.Message)
		}
	}

	return errors.New("the Node has no Ready condition")
}

// forwardingCheck returns the check that IP forwarding is on. A popular hardening rule sets net.ipv4.ip_forward to 0,
// which disconnects all pods.
func (checker Checker) forwardingCheck(before Baseline) health.Check {
	check := health.Check{Name: v1alpha1.CheckIPForwarding, Optional: true}

	if before.Boot == "" || before.Boot == process.Boot(checker.Root) {
		check.Run = func(context.Context, bool) error {
			err := checkForwarding()
			if errors.Is(err, errNoForwarding) {
				// Roll back at once, because waiting would hide the problem. Network plugins turn forwarding on again
				// for each new pod, and it then stays on until the agent's next run turns it off.
				return &health.DecisiveError{Err: err}
			}

			return err
		}

		return check
	}

	// After a boot, many nodes forward nothing until their network plugin has set up the first pod.
	check.Slow = true
	check.Run = func(context.Context, bool) error { return checkForwarding() }

	return check
}

var errNoForwarding = errors.New("net.ipv4.ip_forward is 0, so no traffic reaches or leaves pods")

// checkForwarding fails if IPv4 forwarding is off. The agent runs in the host's network namespace, so its own /proc
// shows the host's setting.
func checkForwarding() error {
	value, err := os.ReadFile("/proc/sys/net/ipv4/ip_forward")
	if err == nil && strings.TrimSpace(string(value)) == "0" {
		return errNoForwarding
	}

	return err
}

// checkStatus fails if a condition of the Node reports a new problem, or if the Node no longer has room for pods.
func (checker Checker) checkStatus(ctx context.Context, before Baseline) error {
	node, err := checker.node(ctx)
	if err != nil {
		return err
	}

	if err := before.checkConditions(node); err != nil {
		return err
	}

	return before.checkRoom(node, func() (int64, error) { return cri.Runtime{Root: checker.Root}.RunningPods(ctx) })
}

func (b Baseline) checkConditions(node *corev1.Node) error {
	for _, c := range node.Status.Conditions {
		if !isProblem(c) || slices.Contains(b.Problems, string(c.Type)) {
			continue
		}

		err := fmt.Errorf("%s is %s: %s", c.Type, c.Status, c.Message)
		if isPressure(string(c.Type)) {
			return &health.DecisiveError{Err: err} // pressure lasts for minutes, and pods are being evicted
		}

		return err
	}

	return nil
}

// checkRoom fails if the node no longer has room for pods: its allocatable CPU, memory or storage has fallen below a
// tenth of the baseline, or its pod limit has fallen to the number of running pods or less. A check Pod cannot test
// this, because it needs few resources, and may also find a healthy node full by chance.
func (b Baseline) checkRoom(node *corev1.Node, runningPods func() (int64, error)) error {
	for _, name := range essentialResources() {
		before := b.Allocatable[string(name)]
		after := allocatable(node, name)
		exhausted := 10*after < before

		if name == corev1.ResourcePods && after < before {
			running, err := runningPods()
			if err != nil {
				return err
			}

			exhausted = after <= running
		}

		if exhausted {
			return fmt.Errorf("no room for pods: allocatable %s fell from %d to %d", name, before, after)
		}
	}

	return nil
}

func essentialResources() []corev1.ResourceName {
	return []corev1.ResourceName{
		corev1.ResourcePods,
		corev1.ResourceCPU,
		corev1.ResourceMemory,
		corev1.ResourceEphemeralStorage,
	}
}

func allocatable(node *corev1.Node, name corev1.ResourceName) int64 {
	quantity := node.Status.Allocatable[name]
	if name == corev1.ResourceCPU {
		return quantity.MilliValue()
	}

	return quantity.Value()
}

func isPressure(condition string) bool {
	switch corev1.NodeConditionType(condition) {
	case corev1.NodeDiskPressure, corev1.NodeMemoryPressure, corev1.NodePIDPressure:
		return true
	default:
		return false
	}
}

// isProblem reports whether a Node condition other than Ready indicates a problem. The conditions of the kubelet and of
// node-problem-detector are true if there is a problem. Others, such as KernelReady on EKS, are false if there is a
// problem.
func isProblem(c corev1.NodeCondition) bool {
	name := string(c.Type)

	switch {
	case c.Type == corev1.NodeReady, isNotice(name):
		return false
	case isNamedForHealth(name):
		return c.Status == corev1.ConditionFalse
	default:
		return c.Status == corev1.ConditionTrue
	}
}

// isNotice reports whether a condition says nothing about health. GKE sets SysctlChanged after any
// change of a sysctl, and AKS announces maintenance with VMEventScheduled.
func isNotice(condition string) bool {
	switch condition {
	case "SysctlChanged", "Swap", "VMEventScheduled":
		return true
	default:
		return strings.HasPrefix(condition, "Deprecated")
	}
}

// isNamedForHealth reports whether the name of a condition suggests that true means healthy, as in KernelReady but not
// KernelNotReady.
func isNamedForHealth(condition string) bool {
	for _, good := range []string{"Ready", "Healthy", "Available", "IsUp", "IsVoter"} {
		if subject, ok := strings.CutSuffix(condition, good); ok {
			return !strings.HasSuffix(subject, "Not")
		}
	}

	return false
}

// leaseCheck verifies that the kubelet keeps renewing its Lease, and has renewed it at least once after the change.
// That reveals an unresponsive kubelet long before the Node turns NotReady.
type leaseCheck struct {
	client *kubeclient.Client
	node   string
	now    func() time.Time
	first  time.Time // the first renewal time seen after the change
}

func (c *leaseCheck) run(ctx context.Context, applied bool) error {
	var lease coordinationv1.Lease
	err := c.client.Get(ctx, types.NamespacedName{Namespace: corev1.NamespaceNodeLease, Name: c.node}, &lease)
	if err != nil {
		return err
	}

	if lease.Spec.RenewTime == nil || lease.Spec.LeaseDurationSeconds == nil {
		return errors.New("the kubelet's Lease was never renewed")
	}

	// The kubelet runs on this host, so its timestamps are comparable with our clock. It renews the Lease after a
	// quarter of the duration, so after half the duration it has missed a renewal.
	renewed := lease.Spec.RenewTime.Time
	limit := time.Duration(*lease.Spec.LeaseDurationSeconds) * time.Second / 2

	if applied && c.first.IsZero() {
		c.first = renewed
	}

	switch {
	case c.now().Sub(renewed) > limit:
		return errors.New("the kubelet has stopped renewing its Lease")
	case applied && renewed.Equal(c.first):
		return health.ErrUnconfirmed
	}

	return nil
}
