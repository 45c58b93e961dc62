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

// fail keeps the first reason why the update cannot succeed.
func (d *serviceDraft) fail(format string, args ...any) {
	if d.updating() && d.failure == "" {
		d.failure = fmt.Sprintf(format, args...)
	}
}

// checkNewReplicas fails the update if the command of a new replica has ended, or at the deadline.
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

// lateFailure returns why a finished update is rolled back in its soak period, or "". While one replica works, or a
// dependency does not, the cause may lie elsewhere.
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

// lastProgress includes the end of a proof, which an interruption may have put off until after the deadline.
func (d *serviceDraft) lastProgress() time.Duration {
	last := d.service.Progress

	for _, replica := range d.service.Replicas {
		if replica.Template == d.service.Template && d.proven(replica) {
			last = max(last, replica.Observed.ReadySince+d.service.Document.Spec.MinReady())
		}
	}

	return last
}

// crash returns how the command of a new replica has ended, or "".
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

	// A command may exit too fast to be seen running. At first, though, the exit may be that of
	// the previous generation.
	reported := node.Report.Jails[replica.Name()]
	hadTime := d.input.Now-max(replica.Observed.Since, d.service.Progress) >= d.input.ErrorTimeout
	current := node.Alive() && reported.Generation == replica.Generation

	// A first version has nothing to return to, and may still get its database.
	if current && reported.Status.Unhealthy && d.service.Rollout.Good != 0 && !d.cluster.LacksData(&d.service) {
		return d.cluster.LastingFailure(replica)
	}

	if hadTime && current && state.HasExited(&reported.Status) {
		return state.DescribeExit(&reported.Status)
	}

	return ""
}

// deadline adds to the declared one the time that a good replica needs in any case.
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
		deadline += trial.Timeout()
	}

	// Withdrawing may take until its limit, which is no fault of the new template.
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

// anyProving reports whether a new replica is ready, and only has to stay so. It gets the time for that,
// even if it had to wait for room.
func (d *serviceDraft) anyProving() bool {
	// Replicas that keep beginning anew must not cover for each other for ever.
	latestStart := d.lastProgress() + d.deadline()

	for _, replica := range d.service.Replicas {
		isNew := replica.Template == d.service.Template && replica.Withdrawn == 0 && !replica.Deleting
		isProving := d.cluster.Ready(replica) && !d.proven(replica)

		// Its agent keeps monitoring one that fails now and then.
		isOverdue := d.input.Now-replica.Observed.ReadySince > d.deadline()

		if isNew && isProving && !isOverdue && replica.Observed.ReadySince <= latestStart {
			return true
		}
	}

	return false
}

// allProven reports whether all declared replicas have the current template, and have proved it.
func (d *serviceDraft) allProven() bool {
	for index := range d.service.Indexes(false) {
		replica := d.service.Replicas[index]
		if replica == nil || replica.Template != d.service.Template || !d.proven(replica) {
			return false
		}
	}

	return true
}

// conclude ends the update if its result is known. One that has halted completes too if nothing is
// left to replace, as when the database of a new service has come up late. Without replicas, a template
// proves nothing, so its update waits for some.
func (d *serviceDraft) conclude() {
	hasReplicas := d.service.Document.Spec.Replicas > 0

	switch {
	case d.failure != "":
		d.add(Step{Action: FailUpdate, Name: d.service.Name(), Reason: d.failure, TimedOut: d.timedOut})
	case d.service.Rollout.State != clusterapi.Complete && hasReplicas && d.allProven():
		d.add(Step{Action: CompleteUpdate, Name: d.service.Name()})
	}
}

// dropCopies stops the earlier copies of replicas once all nodes use their successors.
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
	// An unreachable node may know of no other address than that of the copy.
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

// Recheck returns when the scheduler must look at a service again even if nothing changes, for example at a deadline.
// It returns 0 if there is no such time.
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
