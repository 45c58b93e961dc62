package scheduler

import (
	"cmp"
	"maps"
	"math"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// progress describes how far a rolling update or a drain has come.
type progress struct {
	next    *state.Jail // the outdated replica to replace next, or nil
	halted  bool        // another replica is unavailable or unproven; waiting stops a bad version from spreading
	pending bool        // a replica has no node
}

// replaceNext advances a rolling update or a drain, by replacing at most one replica.
func (d *serviceDraft) replaceNext() {
	update := d.progress()

	var successor *state.Jail
	paused := d.input.Frozen || d.relocating || d.failure != "" || d.awaited != ""
	if update.next != nil && !update.halted && !paused {
		if old := d.toRetire(); old != nil && d.proven(d.extra()) {
			d.add(Step{Action: Retire, Name: d.service.Name(), Jail: old})
			d.restoreExcept(old)

			return
		}

		successor = d.successor(update)
	}

	if old := d.toWithdrawEarly(); old != nil && !paused {
		d.restoreExcept(old)
		d.withdraw(old)

		return
	}

	if update.next != nil && d.awaited != "" {
		d.explain(update.next, d.awaited)
	}

	if successor == nil {
		d.restoreExcept(nil)
		return
	}

	old := update.next
	d.restoreExcept(old)

	if d.withdraw(old) {
		d.replace(old, successor)
	}
}

// replace plans to replace the replica old, which no longer gets traffic, with its new version,
// successor.
func (d *serviceDraft) replace(old, successor *state.Jail) {
	// An extra replica that is left from an abandoned update is deleted instead, and a later plan
	// creates a new one. A successor with the same name and image would keep the root file system,
	// including whatever broke the abandoned version.
	if old.Index == d.service.SurgeIndex() && d.service.AbandonedRevision(old) != 0 {
		d.setReplica(old.Index, d.remove(old))
		return
	}

	d.save(Replace, old, successor)
	d.setReplica(old.Index, successor)
}

// progress examines the replicas that the service needs, and chooses the next one to replace. Among those that must be
// replaced, it chooses the one that is most likely to fail.
func (d *serviceDraft) progress() (update progress) {
	for index := range d.wanted() {
		replica := d.service.Replicas[index]

		switch {
		case replica.Node == "":
			update.pending = true
		case replica.Deleting || !d.cluster.Nodes[replica.Node].Alive():
			update.halted = true
		case !d.outdated(replica):
			update.halted = update.halted || !d.proven(replica)
		case replica == d.extra() && !d.mayReplaceExtra():
			// The extra replica only serves in place of the others, and is not replaced.
		case replica == d.extra() && d.mustStopFirst(replica):
			update.next = replica
		case update.next == nil, d.unreliability(replica) > d.unreliability(update.next):
			update.next = replica
		case replica == d.extra() && d.unreliability(replica) == d.unreliability(update.next):
			update.next = replica
		}
	}

	return update
}

// mayReplaceExtra reports whether an update may run an additional replica of the new version
// alongside all of the service's existing replicas.
func (d *serviceDraft) mayReplaceExtra() bool {
	for index := range d.service.Indexes(false) {
		if replica := d.service.Replicas[index]; replica != nil && !d.service.Surges(&replica.Document.Spec) {
			return false
		}
	}

	return true
}

// toRetire returns the old replica that a rolling update should delete once the newly added replica
// works, or nil. It chooses the least reliable one.
func (d *serviceDraft) toRetire() *state.Jail {
	// Among equals, prefer a node with few updated replicas, because the next new replica will
	// start on the retired replica's node.
	extra := d.extra()
	if !d.surging || d.outdated(extra) || extra.Template != d.service.Template {
		return nil
	}

	var candidates []*state.Jail
	updated := map[string]int{}

	for index := range d.wanted() {
		switch replica := d.service.Replicas[index]; {
		case replica.Template == d.service.Template:
			updated[replica.Node]++
		case replica.Node != "" && d.outdated(replica) && d.service.Surges(&replica.Document.Spec):
			candidates = append(candidates, replica)
		}
	}

	if len(candidates) == 0 {
		return nil
	}

	return slices.MinFunc(candidates, func(a, b *state.Jail) int {
		return cmp.Or(cmp.Compare(d.unreliability(b), d.unreliability(a)), updated[a.Node]-updated[b.Node])
	})
}

// toWithdrawEarly returns the old replica that a rolling update is about to delete, if its
// replacement has been ready for almost minReadySeconds. Otherwise it returns nil. Stopping new
// traffic to that replica now saves time, because its open requests can finish during the rest of
// the wait.
func (d *serviceDraft) toWithdrawEarly() *state.Jail {
	spec := &d.service.Document.Spec
	extra := d.extra()

	if !d.surging || !d.cluster.Ready(extra) || d.proven(extra) || spec.DataPath == apijail.Kernel {
		return nil
	}

	for index := range d.service.Indexes(false) {
		if !d.proven(d.service.Replicas[index]) {
			return nil
		}
	}

	readyFor := d.cluster.Nodes[extra.Node].Heard - extra.Observed.ReadySince
	isImminent := readyFor >= spec.MinReady()/2 && (spec.MinReady()-readyFor).Abs() <= d.input.MinWithdrawal

	if !isImminent {
		return nil
	}

	return d.toRetire()
}

// unreliability rates how likely a replica is to fail, so that an update can replace the worst
// first. From highest to lowest, the order is: not ready, ready only briefly, left over from an
// abandoned update, and known to work (0).
func (d *serviceDraft) unreliability(replica *state.Jail) int {
	// Abandoned updates rank by their revision number, because a later revision has been tested
	// less.
	switch {
	case !d.cluster.Ready(replica):
		return math.MaxInt
	case !d.proven(replica):
		return math.MaxInt - 1
	default:
		return d.service.AbandonedRevision(replica)
	}
}

// successor returns the new version of the replica that is next in line for replacement, with its node chosen. It
// returns nil if the old replica cannot be replaced yet.
func (d *serviceDraft) successor(update progress) *state.Jail {
	old := update.next
	next := d.cluster.MonitoredReplica(&d.service, old.Index)
	node := d.cluster.Nodes[old.Node]
	mustLeave := evicting(d.cluster, old)

	obstacle := misfit(d.host(node), next, d.homes(next))
	agentTooOld := !node.Understands(next.Needs)
	if obstacle == "" && agentTooOld {
		obstacle = next.Needs.Unmet(node.Name)
	}

	if obstacle == "" && !mustLeave {
		if other := d.lessCrowded(old, next); other != "" {
			next.Node = other
			return next
		}

		pulled, failure := d.pulled(node, old)
		switch {
		case pulled:
			d.explain(old, "")
			next.Node = old.Node

			return next
		case failure == "":
			d.explain(old, "waiting for node "+node.Name+" to pull the image")
			return nil
		default:
			return d.successorElsewhere(old, next, failure)
		}
	}

	if old.HasData() {
		d.explain(old, "the update does not fit its node: "+obstacle)
		return nil
	}

	destination, reason := d.pickReplica(next)
	d.explain(old, reason)

	if destination != "" {
		next.Node = destination
		return next
	}

	// If only the agent's version prevents the update and no other node fits, keep the old replica running.
	if agentTooOld && !mustLeave {
		return nil
	}

	// The extra replica may have used the last free capacity. Replace the old replica with a pending one, which gets
	// that capacity once the extra replica is removed.
	extra := d.extra()
	extraTakesOver := extra != nil && d.proven(extra) && !d.outdated(extra)
	if extraTakesOver && !update.pending {
		return next
	}

	return nil
}

// pulled reports whether a node has pulled the image of the update. If the pull has failed, the second result says why.
// Both results are zero while the pull is still running.
func (d *serviceDraft) pulled(node *state.Node, old *state.Jail) (done bool, failure string) {
	if !d.service.MustPull(old) {
		return true, ""
	}

	pull := node.Report.Pulls[d.service.Image.Ref]
	if pull.Done {
		return true, ""
	}

	if !d.cluster.Reached(node.Report.Synced, d.service.Saved) {
		return false, "" // the node has not seen this update yet, so any error is from an earlier pull
	}

	return false, pull.Error
}

// successorElsewhere assigns next, the replacement for the replica old, to another node, because
// old's node cannot pull the new image. The first call only marks that node as one to avoid and
// returns nil; a later call returns next. If no other node is possible, the update fails.
func (d *serviceDraft) successorElsewhere(old, next *state.Jail, failure string) *state.Jail {
	if !d.cluster.Nodes[old.Node].Failed(next) && old.Movable() {
		d.add(Step{
			Action: Shun,
			Name:   next.Name(),
			Node:   old.Node,
			Reason: failure,
			Jail:   next,
		})

		return nil
	}

	if old.Movable() {
		next.Node, _ = d.pick(next, d.siblings)
	}

	if next.Node == "" || d.cluster.Nodes[next.Node].Failed(next) {
		d.fail("%s: node %s: %s", old.Name(), old.Node, failure)
		return nil
	}

	return next
}

// lessCrowded returns a node that has fewer replicas of the service than the old replica's node, or "". The update
// starts the successor there, to spread the service more evenly.
func (d *serviceDraft) lessCrowded(old, next *state.Jail) string {
	if !old.Movable() || d.siblings[old.Node] < 2 {
		return ""
	}

	// Count only the replicas that will remain after the update.
	siblings := maps.Clone(d.siblings)
	siblings[old.Node]--

	if extra := d.extra(); extra != nil && extra.Index != old.Index {
		siblings[extra.Node]--
	}

	node, _ := d.pick(next, siblings)
	if node == "" || siblings[node] >= siblings[old.Node] || d.cluster.Nodes[node].Failed(next) {
		return ""
	}

	return node
}
