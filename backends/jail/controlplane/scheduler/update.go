package scheduler

import "github.com/tlspu/keel/backends/jail/controlplane/state"

// progress describes a rolling update or a drain.
type progress struct {
	next    *state.Jail // the outdated replica whose turn it is, or nil
	halted  bool        // another replica is unavailable, so a bad version goes no further
	pending bool        // a replica has no node
}

// replaceNext updates or evicts at most one replica.
func (d *serviceDraft) replaceNext(wanted int) {
	update := d.progress(wanted)

	var successor *state.Jail
	if update.next != nil && !update.halted {
		successor = d.successor(update)
	}

	if successor == nil {
		d.restoreExcept(wanted, nil)
		return
	}

	old := update.next
	d.restoreExcept(wanted, old)

	if d.withdraw(old) {
		d.save(Replace, old, successor)
		d.setReplica(old.Index, successor)
	}
}

// progress gives the turn to a replica that is not ready, if there is one.
func (d *serviceDraft) progress(wanted int) (update progress) {
	for index := range wanted {
		replica := d.service.Replicas[index]

		switch {
		case replica.Node == "":
			update.pending = true
		case replica.Deleting || !d.cluster.Nodes[replica.Node].Alive():
			update.halted = true
		case !d.outdated(replica):
			update.halted = update.halted || !d.cluster.Ready(replica)
		case update.next == nil, d.cluster.Ready(update.next) && !d.cluster.Ready(replica):
			update.next = replica
		}
	}

	return update
}

// successor returns the replacement of the replica whose turn it is, or nil if that has to stay.
func (d *serviceDraft) successor(update progress) *state.Jail {
	old := update.next
	next := d.service.Replica(old.Index)
	node := d.cluster.Nodes[old.Node]
	mustLeave := evicting(d.cluster, old)

	obstacle := misfit(d.host(node), next, nil)
	agentTooOld := !node.Understands(next.Needs)
	if obstacle == "" && agentTooOld {
		obstacle = next.Needs.Unmet(node.Name)
	}

	if obstacle == "" && !mustLeave {
		next.Node = old.Node
		return next
	}

	if !old.Movable() {
		d.explain(old, "the update does not fit its node: "+obstacle)
		return nil
	}

	destination, reason := d.pickReplica(next)
	d.explain(old, reason)

	if destination != "" {
		next.Node = destination
		return next
	}

	// An old agent is no reason to stop a replica that has nowhere else to go.
	if agentTooOld && !mustLeave {
		return nil
	}

	// If the extra replica took the last slot, the old one becomes pending and inherits that slot.
	extra := d.extra()
	extraTakesOver := extra != nil && d.cluster.Ready(extra) && !d.outdated(extra)
	if extraTakesOver && !update.pending {
		return next
	}

	return nil
}
