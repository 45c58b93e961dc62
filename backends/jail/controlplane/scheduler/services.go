package scheduler

import (
	"cmp"
	"iter"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Settled reports whether a service has exactly the declared replicas, and all of them are up to date and on live
// nodes. [Decide] can skip a settled service until a node's report changes, or until the time that [Recheck] returns.
func Settled(cluster *state.State, service *state.Service) bool {
	declared := service.Document.Spec.Replicas

	for index, replica := range service.Replicas {
		if !service.Declares(index) || replica.Node == "" || replica.Deleting {
			return false
		}

		if !cluster.Nodes[replica.Node].Alive() || outdated(cluster, service, replica) {
			return false
		}

		if slices.ContainsFunc(cluster.Copies(replica), (*state.Node).Alive) {
			return false
		}
	}

	return len(service.Replicas) == declared
}

// outdated reports whether a replica has to be replaced, because it runs an old version of its
// service or its node is being drained. While an update is halted, an old version is no reason for
// a replacement.
func outdated(cluster *state.State, service *state.Service, replica *state.Jail) bool {
	updated := replica.Template == service.Template || service.Rollout.State == clusterapi.Halted

	return !updated || evicting(cluster, replica)
}

// A serviceDraft collects the scheduler's decisions for one service, such as which replicas to
// create or replace. It tracks their effects in its own copy of the service.
type serviceDraft struct {
	*draft

	input    Input
	service  state.Service  // a copy with its own Replicas map, which the draft modifies
	siblings map[string]int // the number of replicas on each node
	noFit    string         // why the last search for a node failed; see pickReplica
	awaited  string         // the dependency or move that the current template is waiting for

	failure    string // why the update has failed
	surging    bool   // the service currently needs an extra replica
	timedOut   bool
	relocating bool // a replica is being moved off a node that cannot start it
}

func newServiceDraft(cluster *draft, input Input, service *state.Service) *serviceDraft {
	size := max(len(service.Replicas), service.Document.Spec.Replicas)

	d := &serviceDraft{draft: cluster, input: input, service: *service}
	d.service.Replicas = make(map[int]*state.Jail, size)
	d.siblings = make(map[string]int, min(size, len(input.State.Nodes)))
	d.plan = slices.Grow(d.plan, size-len(service.Replicas))

	for index, replica := range service.Replicas {
		d.setReplica(index, replica)
	}

	return d
}

func (d *serviceDraft) decide() {
	d.checkDependencies()
	d.checkNewReplicas()

	if d.failure != "" {
		d.conclude()
		return
	}

	d.surging = d.needsExtra()

	d.removeSurplus()
	d.placeMissing()
	d.dropCopies()
	d.replaceNext()
	d.conclude()

	if d.service.Deleting && len(d.service.Replicas) == 0 {
		d.add(Step{Action: ForgetService, Name: d.service.Name()})
	}
}

// checkDependencies pauses a service's update while something in its dependsOn is not met, or while
// a replica's volumes are being moved to another node.
func (d *serviceDraft) checkDependencies() {
	// A template whose rollout is complete is never delayed, because a missing dependency must not
	// prevent a replica from being rescheduled, or a service from being rolled back.
	if d.service.Rollout.State == clusterapi.Complete {
		return
	}

	d.awaited = cmp.Or(d.cluster.Awaited(&d.service.Document.Spec.Template), d.awaitedMove())
	if d.awaited != "" {
		d.service.Progress = d.input.Now
		d.add(Step{Action: Await, Name: d.service.Name()})
	}
}

// setReplica replaces the replica at index with next in the scheduler's working copy of the
// service, and updates the number of replicas on each node. A nil next removes the replica.
func (d *serviceDraft) setReplica(index int, next *state.Jail) {
	if previous := d.service.Replicas[index]; previous != nil {
		d.siblings[previous.Node]--
		delete(d.service.Replicas, index)
	}

	if next != nil {
		d.siblings[next.Node]++
		d.service.Replicas[index] = next
	}
}

func (d *serviceDraft) outdated(replica *state.Jail) bool {
	return outdated(d.cluster, &d.service, replica)
}

// extra returns the replica that runs in addition to the declared replicas during an update or a drain, or nil.
func (d *serviceDraft) extra() *state.Jail {
	return d.service.Replicas[d.service.SurgeIndex()]
}

// wanted yields the indexes of the replicas that the service needs now: the declared replicas, and during an update
// possibly one extra replica.
func (d *serviceDraft) wanted() iter.Seq[int] { return d.service.Indexes(d.surging) }

// needsExtra reports whether the service should run one replica more than it declares, to remain
// available while replicas are replaced. Once that extra replica may be serving, it is needed until
// all regular replicas are known to work.
func (d *serviceDraft) needsExtra() bool {
	// Even if the extra replica is on an unreachable node, it may be the only replica that works.
	extraCovers := d.extra() != nil && d.canCover(d.extra())

	for index := range d.service.Indexes(false) {
		replica := d.service.Replicas[index]

		placed := replica != nil && replica.Node != ""
		if placed && d.outdated(replica) && d.service.Surges(&replica.Document.Spec) {
			return true
		}

		working := placed && d.proven(replica)
		if extraCovers && !working {
			return true
		}
	}

	return false
}

// canCover reports whether surplus, a replica that is due to be deleted, can keep serving until the
// regular replicas work. It cannot if, for example, a regular replica is waiting for the capacity
// that surplus occupies.
func (d *serviceDraft) canCover(surplus *state.Jail) bool {
	if !d.service.MayOverlap(&surplus.Document.Spec) || !d.cluster.MayServe(surplus) {
		return false
	}

	for index := range d.service.Indexes(false) {
		replica := d.service.Replicas[index]

		fitsNowhere := replica != nil && replica.Node == "" && replica.Reason != "" && d.awaited == ""
		if fitsNowhere {
			return !d.fitsInPlaceOf(replica, surplus)
		}
	}

	return true
}

// fitsInPlaceOf reports whether a pending replica would fit on another replica's node, once that other replica is
// stopped.
func (d *serviceDraft) fitsInPlaceOf(pending, other *state.Jail) bool {
	node := d.cluster.Nodes[other.Node]
	if node == nil || unschedulable(node) != "" || !node.Understands(pending.Needs) {
		return false
	}

	vacated := without(d.host(node), other)

	return misfit(vacated, pending, nil) == ""
}

// removeSurplus stops the traffic to the replicas that the service no longer needs, and deletes them. Such a replica is
// kept while it may be serving, until one of the remaining replicas is known to work.
func (d *serviceDraft) removeSurplus() {
	needsCover := d.service.Document.Spec.Replicas > 0 && !d.anyReliable()

	for _, index := range state.SortedKeys(d.service.Replicas) {
		replica := d.service.Replicas[index]

		switch {
		case replica.Deleting:
			d.setReplica(index, d.remove(replica))
		case d.service.Declares(index), d.surging && index == d.service.SurgeIndex():
		case needsCover && d.canCover(replica):
			d.restore(replica)
		case d.withdraw(replica):
			d.setReplica(index, d.remove(replica))
		}
	}
}

// anyReliable reports whether one of the replicas that the service still needs is known to work. If the service has
// never completed a rollout, any ready replica is accepted.
func (d *serviceDraft) anyReliable() bool {
	neverGood := d.service.LastGood() == 0

	for index := range d.wanted() {
		replica := d.service.Replicas[index]
		if replica == nil || !d.cluster.Ready(replica) {
			continue
		}

		if neverGood || d.unreliability(replica) == 0 {
			return true
		}
	}

	return false
}

// placeMissing creates the missing replicas, and finds nodes for replicas that are pending or on a dead node.
func (d *serviceDraft) placeMissing() {
	for index := range d.wanted() {
		replica := d.service.Replicas[index]

		switch {
		case replica == nil:
			d.grow(index)
		case replica.Node == "" && replica.Template != d.service.Template:
			d.placeOutdated(replica)
		case replica.Deleting:
			// The successor has the same name, so it must wait until the deletion is complete.
		case replica.Node == "", d.mustLeaveDeadNode(replica):
			node, reason := d.pickReplica(replica)
			if node != "" {
				d.setReplica(index, d.move(replica, node))
			} else {
				d.explain(replica, reason)
			}
		default:
			d.checkStart(replica)
		}
	}
}

// placeOutdated finds a node for a replica that has none, and that still has an old version of its
// service. Normally the replica is recreated with the current version. If it has data, or may still
// be serving on its former node, it keeps the old version until the rolling update reaches it.
func (d *serviceDraft) placeOutdated(replica *state.Jail) {
	hasData := slices.ContainsFunc(slices.Collect(replica.BoundVolumes), d.cluster.Volumes.HasData)
	hasGoodData := hasData && d.service.AbandonedRevision(replica) == 0

	if hasGoodData || len(d.cluster.Copies(replica)) > 0 {
		if node, _ := d.pick(replica, d.siblings); node != "" {
			d.setReplica(replica.Index, d.move(replica, node))
			return
		}
	}

	d.create(replica.Index)
}

func (d *serviceDraft) mustLeaveDeadNode(replica *state.Jail) bool {
	node := d.cluster.Nodes[replica.Node]
	if node.Status != clusterapi.Dead || !replica.Movable() {
		return false
	}

	return node.Fenced() || !d.input.Frozen
}

// checkStart moves a replica that its node cannot start. If the replica has the current template and cannot be moved,
// the update fails.
func (d *serviceDraft) checkStart(replica *state.Jail) {
	cause := startFailure(d.input, replica)
	if cause == "" {
		return
	}

	steps := len(d.plan)
	hasAlternative := d.relocate(replica, cause, d.siblings)
	d.relocating = d.relocating || len(d.plan) > steps

	if !hasAlternative && replica.Template == d.service.Template {
		d.fail("%s cannot start on %s: %s", replica.Name(), replica.Node, cause)
	}
}

// create adds a step that stores a replica with the current template. The replica is stored even if no node fits, so
// that its status can show the reason.
func (d *serviceDraft) create(index int) {
	replica := d.cluster.MonitoredReplica(&d.service, index)

	replica.Node = d.unapprovedNodeOf(replica)
	if replica.Node == "" {
		replica.Node, replica.Reason = d.pickReplica(replica)
	}

	if pending := d.service.Replicas[index]; pending != nil {
		replica.Evictions = pending.Evictions
	}

	d.save(Place, d.service.Replicas[index], replica)
	d.setReplica(index, replica)
}

// pickReplica returns the best node for a replica, or the reason why the replica has to wait.
func (d *serviceDraft) pickReplica(replica *state.Jail) (node, reason string) {
	// Pending replicas without volumes are interchangeable. Once one of them fits nowhere, the
	// others reuse that result instead of searching again.
	if d.awaited != "" && replica.Node == "" {
		return "", d.awaited
	}

	// When an update adds the service's first per-replica volume, the new replica may get another index than the old
	// replica. The old replica then occupies the extra index, and may have to stop first.
	if extra := d.extra(); extra != nil && extra.Index != replica.Index && replica.Node == "" && d.mustStopFirst(extra) {
		return "", "waiting for " + extra.Name() + " to stop"
	}

	interchangeable := replica.Node == "" && len(replica.Document.Spec.Volumes) == 0
	if interchangeable && d.noFit != "" {
		return "", d.noFit
	}

	node, rejected := d.pick(replica, d.siblings)
	if node != "" {
		return node, ""
	}

	reason = rejected.String()
	if interchangeable && rejected.counts[nameTaken] == 0 {
		d.noFit = reason
	}

	return "", reason
}

func (d *serviceDraft) mustStopFirst(old *state.Jail) bool {
	return old.Template != d.service.Template && !d.service.MayOverlap(&old.Document.Spec)
}

// withdraw stops new traffic to a replica, and reports whether the replica can be stopped now. A ready replica can be
// stopped once MinWithdrawal has passed and all live nodes know of the change, or at the latest after MaxWithdrawal.
func (d *serviceDraft) withdraw(replica *state.Jail) (canStop bool) {
	d.add(Step{Action: Withdraw, Name: replica.Name()})

	withdrawn := *replica
	if withdrawn.Withdrawn == 0 {
		withdrawn.Withdrawn = d.input.Now
	}

	d.service.Replicas[replica.Index] = &withdrawn

	waited := d.input.Now - withdrawn.Withdrawn
	if !d.cluster.Ready(replica) || waited >= d.input.MaxWithdrawal {
		return true
	}

	return waited >= d.input.MinWithdrawal && d.cluster.Propagated(&d.service)
}

// restoreExcept plans to resume the traffic to all replicas that the service still needs, other
// than except, which may be nil.
func (d *serviceDraft) restoreExcept(except *state.Jail) {
	for index := range d.wanted() {
		if replica := d.service.Replicas[index]; replica != except {
			d.restore(replica)
		}
	}
}

// restore lets a replica receive new traffic again, after withdraw has stopped that traffic.
func (d *serviceDraft) restore(replica *state.Jail) {
	if replica.Withdrawn == 0 {
		return
	}

	d.add(Step{Action: Restore, Name: replica.Name()})

	restored := *replica
	restored.Withdrawn = 0
	d.service.Replicas[replica.Index] = &restored
}
