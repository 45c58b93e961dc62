package rollout

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/labels"
)

const (
	controlPlaneLabel = "node-role.kubernetes.io/control-plane"
	// etcdLabel is the only role label that a dedicated etcd node has in k3s and RKE2.
	etcdLabel = "node-role.kubernetes.io/etcd"

	etcd = "etcd"
)

// IsControlPlane reports whether the node runs a part of the control plane.
func (n *Node) IsControlPlane() bool {
	return n.Labels.Has(controlPlaneLabel) || n.Labels.Has(etcdLabel)
}

// downComponent returns the name of a control-plane component that is not Ready on a node, or "". A component whose
// static pod is missing is also down if it is Ready on another node. The exception is etcd, which may run on dedicated
// nodes.
func (d *decider) downComponent(n *Node) string {
	for _, component := range []string{etcd, "kube-apiserver", "kube-controller-manager", "kube-scheduler"} {
		isReady, exists := n.Components[component]
		runsElsewhere := slices.ContainsFunc(d.controlPlane, func(other *Node) bool { return other.Components[component] })
		isExpected := runsElsewhere && component != etcd && n.Labels.Has(controlPlaneLabel)

		if !isReady && (exists || isExpected) {
			return component
		}
	}

	return ""
}

// memberProblem describes why a control-plane node is unhealthy, or returns "". The text is meant to follow the node's
// name, as in "is NotReady" or "has no ready etcd".
func (d *decider) memberProblem(n *Node) string {
	if !n.healthy() {
		return "is " + n.problem()
	}
	if component := d.downComponent(n); component != "" {
		return "has no ready " + component
	}

	return ""
}

// isChanging reports whether a node is busy with an update that can be expected to finish, so that it is worth waiting
// for. An update that has missed its deadline is not.
func (d *decider) isChanging(n *Node) bool {
	return d.busy(n) && !d.overdue[n.Name] && (n.Ready || IsUpdating(n.State))
}

// awaitWorkers returns an error if the given node is a healthy control-plane node and some workers still need the
// revision. It does not wait for a worker that cannot update now, such as an unhealthy or postponed one.
func (p planner) awaitWorkers(r *revision, n *Node) error {
	if !n.IsControlPlane() || p.memberProblem(n) != "" || r.reverting() {
		return nil
	}

	selector := Selector(r.config)
	isRecent := p.Now.Sub(r.ObservedTime.Time) < acceptTimeout

	for _, worker := range p.Nodes {
		if worker.IsControlPlane() || worker.Starting || worker.Leaving {
			continue
		}

		report := worker.Report(r.config)
		hasReported := report.Concerns(r.Revision) && report.ObservedGeneration == r.config.Generation
		mayYetReport := isRecent || p.isChanging(worker) // an agent reports no new revision during an update
		isLate := mayYetReport && !hasReported && r.isMeantFor(worker, selector)

		hadItsSlot := r.isIn(worker.State.AcceptedSlot(r.NodeConfig))
		isDue := !hadItsSlot && slices.Contains(r.waiting, worker)
		isAble := worker.healthy() && !worker.AgentDown && indexOf(r.Postponed, worker.Name) < 0

		if (isAble && (isLate || isDue)) || (p.isChanging(worker) && slices.Contains(r.updating, worker)) {
			return fmt.Errorf("the control plane is updated after the workers, such as %s, which has not finished yet", worker.Name)
		}
	}

	return nil
}

// isMeantFor reports whether a node can be expected to report the revision. A revision that prunes a whole NodeConfig
// is meant for the nodes that still have that NodeConfig, and should not.
func (r *revision) isMeantFor(n *Node, selector labels.Selector) bool {
	switch {
	case r.config.IsTombstone():
		return true // the results of the nodes were deleted with the NodeConfig, so any node may have it
	case r.Leaving:
		return !selector.Matches(n.Labels) && n.Report(r.config).CurrentRevision != ""
	default:
		return selector.Matches(n.Labels)
	}
}

// awaitOnlyAPIServer applies to a cluster with a single control-plane node. It returns an error if the given node's
// update would make the control-plane node and another node update at the same time. The only API server may restart
// during its update, which would fail the other node's health checks.
func (p planner) awaitOnlyAPIServer(n *Node) error {
	if len(p.controlPlane) != 1 {
		return nil
	}

	others := p.controlPlane
	if n.IsControlPlane() {
		others = p.Nodes
	}

	for _, other := range others {
		if other != n && !other.Starting && p.isChanging(other) {
			return fmt.Errorf("%s is updating, and the only control-plane node updates alone, "+
				"because a restart of its API server would fail another node's health checks", other.Name)
		}
	}

	return nil
}

// checkControlPlane returns an error if updating n to r now would endanger the control plane.
// Control-plane nodes update one at a time, and normally only while the others are healthy.
func (p planner) checkControlPlane(r *revision, n *Node) error {
	// A node may update despite an unhealthy peer if the rollout goes back to known content, or if
	// the node is unhealthy itself. But if the peer has lost its etcd vote, a reboot or untested
	// content could cost etcd its quorum. Such an update is then allowed only if etcd is already
	// down on the updating node.
	if !n.IsControlPlane() || !n.Ready {
		return nil
	}

	isHarmless := p.downComponent(n) == etcd || (r.goesBack() && !r.reboots())
	mayRepair := r.goesBack() || p.memberProblem(n) != ""

	for _, other := range p.controlPlane {
		problem := p.memberProblem(other)
		hasLostItsVote := !other.Ready || p.downComponent(other) == etcd

		switch {
		case other == n:
		case p.isChanging(other), p.busy(other) && !isHarmless:
			return fmt.Errorf("%s is updating, and control-plane nodes update one at a time", other.Name)
		case problem == "", isHarmless, mayRepair && !hasLostItsVote:
		default:
			return fmt.Errorf("control-plane node %s %s: repair it first", other.Name, problem)
		}
	}

	return nil
}
