package rollout

import (
	"fmt"
	"slices"
)

const (
	controlPlaneLabel = "node-role.kubernetes.io/control-plane"
	// etcdLabel is the only role of a dedicated etcd node in k3s and RKE2.
	etcdLabel = "node-role.kubernetes.io/etcd"

	etcd = "etcd"
)

// IsControlPlane reports whether the node runs a part of the control plane.
func (n *Node) IsControlPlane() bool {
	return n.Labels.Has(controlPlaneLabel) || n.Labels.Has(etcdLabel)
}

// downComponent names a static pod of the control plane that does not work on a node, or returns "". One that is
// missing counts if another node has it. That does not hold for etcd, which may have nodes of its own.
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

// memberProblem returns the rest of a sentence about a control-plane node that is unhealthy, or "".
func (d *decider) memberProblem(n *Node) string {
	if !n.healthy() {
		return "is " + n.problem()
	}
	if component := d.downComponent(n); component != "" {
		return "has no ready " + component
	}

	return ""
}

// isChanging reports whether a node has an update that can be expected to end.
func (d *decider) isChanging(n *Node) bool {
	return d.busy(n) && !d.overdue[n.Name] && (n.Ready || IsUpdating(n.State))
}

// awaitWorkers keeps a new revision off a healthy control-plane node until the workers have it. It does not wait for
// a worker that cannot update now.
func (p planner) awaitWorkers(r *revision, n *Node) error {
	if !n.IsControlPlane() || p.memberProblem(n) != "" || r.reverting() {
		return nil
	}

	selector := Selector(r.config)
	mayYetReport := p.Now.Sub(r.ObservedTime.Time) < acceptTimeout && !r.Leaving

	for _, worker := range p.Nodes {
		if worker.IsControlPlane() || worker.Starting || worker.Leaving {
			continue
		}

		report := worker.Report(r.config)
		hasReported := report.Concerns(r.Revision) && report.ObservedGeneration == r.config.Generation
		isLate := mayYetReport && !hasReported && selector.Matches(worker.Labels)

		hadItsSlot := worker.State.AcceptedSlot(r.NodeConfig).Revision == r.Revision
		isDue := !hadItsSlot && slices.Contains(r.waiting, worker)
		isAble := worker.healthy() && !worker.AgentDown && indexOf(r.Postponed, worker.Name) < 0

		if (isAble && (isLate || isDue)) || (p.isChanging(worker) && slices.Contains(r.updating, worker)) {
			return fmt.Errorf("the control plane goes after the workers, such as %s", worker.Name)
		}
	}

	return nil
}

// awaitOnlyAPIServer keeps the update of the only control-plane node apart from all others. Its API server may
// restart, which would fail their health checks.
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
			return fmt.Errorf("%s is updating, and the only control-plane node updates alone", other.Name)
		}
	}

	return nil
}

// checkControlPlane lets control-plane nodes update one at a time, and only while the others are healthy. A repair and
// the node's own trouble are exceptions, but neither may cost etcd its quorum through a reboot or untried content.
func (p planner) checkControlPlane(r *revision, n *Node) error {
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
