package scheduler

import (
	"fmt"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func (d *serviceDraft) updating() bool {
	return d.service.Rollout.State == clusterapi.Progressing
}

// fail marks the running update as failed. Only the first reason is kept.
func (d *serviceDraft) fail(format string, args ...any) {
	if d.updating() && d.failure == "" {
		d.failure = fmt.Sprintf(format, args...)
	}
}

// checkNewReplicas fails the update if a new replica has crashed, or if the deadline has passed without progress. If no
// update is running, it checks whether the last completed update has failed since, and has to be rolled back.
func (d *serviceDraft) checkNewReplicas() {
	if !d.updating() {
		d.failure = d.lateFailure()
		return
	}

	for _, index := range state.SortedKeys(d.service.Replicas) {
		replica := d.service.Replicas[index]
		if crash := d.crash(replica); crash != "" {
			d.fail("%s: %s", replica.Name(), crash)
		}
	}

	isLate := !d.input.Frozen && d.input.Now-d.lastProgress() > d.deadline()
	if isLate && !d.allProven() && !d.anyProving() {
		d.fail("no progress for %s", d.service.Document.Spec.ProgressDeadline())
		d.timedOut = true
	}
}

// lateFailure returns why a recently completed update has to be rolled back after all, or "". It
// only blames the update if all replicas are failing while the service's dependencies work.
func (d *serviceDraft) lateFailure() (failure string) {
	if d.input.Now >= d.service.SoakEnd || d.input.Frozen || d.cluster.LacksData(&d.service) {
		return ""
	}

	for index := range d.service.Indexes(false) {
		replica := d.service.Replicas[index]
		if replica == nil || d.cluster.LastingFailure(replica) == "" {
			return ""
		}

		failure = replica.Name() + ": " + d.cluster.LastingFailure(replica)
	}

	return failure
}

// lastProgress returns the time at which a service's update last made progress. A new replica that
// has stayed ready for minReadySeconds counts as progress.
func (d *serviceDraft) lastProgress() time.Duration {
	last := d.service.Progress

	for _, replica := range d.service.Replicas {
		if replica.Template == d.service.Template && d.proven(replica) {
			last = max(last, replica.Observed.ReadySince+d.service.Document.Spec.MinReady())
		}
	}

	return last
}

// crash returns how a replica with the current template has failed, such as the exit status of its command, or "".
func (d *serviceDraft) crash(replica *state.Jail) string {
	node := d.cluster.Nodes[replica.Node]
	leaving := replica.Deleting || replica.Withdrawn != 0
	if node == nil || replica.Template != d.service.Template || leaving {
		return ""
	}

	if failure := replica.FailedUpdate; failure != "" {
		return failure
	}

	if replica.Observed.Crash != "" {
		return replica.Observed.Crash
	}

	// A command may exit so quickly that it is never seen running, so check the reported exit too. Wait for
	// ErrorTimeout first, because an earlier report may describe the exit of the previous generation.
	reported := node.Report.Jails[replica.Name()]
	hadTime := d.input.Now-max(replica.Observed.Since, d.service.Progress) >= d.input.ErrorTimeout
	current := node.Alive() && reported.Generation == replica.Generation

	// An unhealthy replica does not fail the first version of a service. There is no revision to roll back to, and the
	// replica may only be waiting for its database.
	if current && reported.Status.Unhealthy && d.service.Rollout.Good != 0 && !d.cluster.LacksData(&d.service) {
		return d.cluster.LastingFailure(replica)
	}

	if hadTime && current && state.HasExited(&reported.Status) {
		return state.DescribeExit(&reported.Status)
	}

	return ""
}

// deadline returns how long the update may go without progress. That is the declared progress deadline, plus the time
// that even a working replica needs, such as minReadySeconds and the initial delay of its readiness probe.
func (d *serviceDraft) deadline() time.Duration {
	spec := &d.service.Document.Spec

	deadline := spec.ProgressDeadline() + spec.MinReady() + 2*d.input.MinWithdrawal
	if probe := spec.Template.ReadinessProbe; probe != nil {
		deadline += time.Duration(probe.InitialDelaySeconds) * time.Second
	}

	// The replica that is replaced may take this long to stop.
	if spec.Template.StopGracePeriod != "" {
		grace, _ := spec.Template.StopGracePeriod.Duration() // documents are valid
		deadline += grace
	}

	if trial := spec.Template.UpdateTrial; trial != nil {
		deadline += trial.ProgressDeadline() + trial.MinReady()
	}

	// Withdrawing a replica may take up to MaxWithdrawal, which is not the fault of the new template.
	for _, replica := range d.service.Replicas {
		if replica.Withdrawn != 0 {
			return deadline + d.input.MaxWithdrawal
		}
	}

	return deadline
}

func (d *serviceDraft) proven(replica *state.Jail) bool {
	return d.cluster.Available(&d.service, replica)
}

// anyProving reports whether a new replica is ready, but has not yet been ready for minReadySeconds. The update does
// not time out meanwhile, even if the replica started late because it had to wait for capacity.
func (d *serviceDraft) anyProving() bool {
	// Ignore replicas that became ready after the deadline. Otherwise flapping replicas could take turns, and extend
	// the update forever.
	latestStart := d.lastProgress() + d.deadline()

	for _, replica := range d.service.Replicas {
		isNew := replica.Template == d.service.Template && replica.Withdrawn == 0 && !replica.Deleting
		isProving := d.cluster.Ready(replica) && !d.proven(replica)

		// A replica whose probes fail now and then never becomes proven, because its agent keeps monitoring it.
		isOverdue := d.input.Now-replica.Observed.ReadySince > d.deadline()

		if isNew && isProving && !isOverdue && replica.Observed.ReadySince <= latestStart {
			return true
		}
	}

	return false
}

// allProven reports whether all declared replicas have the current template, and have been ready for long enough to be
// trusted.
func (d *serviceDraft) allProven() bool {
	for index := range d.service.Indexes(false) {
		replica := d.service.Replicas[index]
		if replica == nil || replica.Template != d.service.Template || !d.proven(replica) {
			return false
		}
	}

	return true
}

// conclude plans to mark a service's update as failed if a failure was found, or as complete once
// all replicas run the new version and have stayed ready for long enough.
func (d *serviceDraft) conclude() {
	// A halted update can complete too, for example if the database of a new service came up late.
	// An update with zero replicas has tested nothing, so it remains open until the service is
	// scaled up.
	hasReplicas := d.service.Document.Spec.Replicas > 0

	switch {
	case d.failure != "":
		d.add(Step{Action: FailUpdate, Name: d.service.Name(), Reason: d.failure, TimedOut: d.timedOut})
	case d.service.Rollout.State != clusterapi.Complete && hasReplicas && d.allProven():
		d.add(Step{Action: CompleteUpdate, Name: d.service.Name()})
	}
}

// dropCopies stops the old jails that moved replicas have left running on their former nodes, once all nodes send their
// traffic to the new jails.
func (d *serviceDraft) dropCopies() {
	for index := range d.wanted() {
		replica := d.service.Replicas[index]

		for _, node := range d.cluster.Copies(replica) {
			if node.Alive() && node.Name != replica.Node && d.isRedundant(node, replica) {
				d.add(Step{Action: DropCopy, Name: replica.Name(), Node: node.Name})
			}
		}
	}
}

func (d *serviceDraft) isRedundant(node *state.Node, successor *state.Jail) bool {
	// Keep the copy while any node is unreachable, because the copy's address may be the only one that such a node
	// knows.
	if !d.proven(successor) || d.input.Frozen || d.cluster.NodeSummary.Unreachable {
		return false
	}

	// A node that has just returned still sends traffic to its copy.
	waited := d.input.Now - max(successor.Observed.ReadySince, node.Since)
	if waited >= d.input.MaxWithdrawal {
		return true
	}

	return waited >= d.input.MinWithdrawal && d.cluster.Propagated(&d.service)
}

// Recheck returns the time at which the scheduler must examine a service again even if nothing changes, for example
// because a deadline passes. It returns 0 if there is no such time.
func Recheck(input Input, service *state.Service) time.Duration {
	soon := input.Now + input.MinWithdrawal/8
	if !service.Settled {
		return soon
	}

	var provenAt time.Duration
	for _, replica := range service.Replicas {
		if !input.State.Ready(replica) {
			return input.Now + input.ErrorTimeout
		}

		provenAt = max(provenAt, replica.Observed.ReadySince+service.Document.Spec.MinReady())
	}

	if service.Rollout.State == clusterapi.Complete || len(service.Replicas) == 0 {
		return 0
	}

	return max(soon, provenAt)
}
