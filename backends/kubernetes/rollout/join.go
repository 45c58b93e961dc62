package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

const (
	// maxProofs is how many revisions of a NodeConfig stay proven, so that a revert is recognized.
	maxProofs = 3
	// maxSharedJoins is how often a revision may fail to join together with others. Then it goes alone,
	// so that one bad revision does not keep all others from a node.
	maxSharedJoins = 2
	// joinWindow is how long a node without the startup taint counts as new. Later, a label may select it.
	joinWindow = time.Hour
)

// latestID returns the ID under which a new node would report the revision.
func (r *revision) latestID() string { return cmp.Or(r.RepeatedAs, r.Revision) }

func (r *revision) isProvenBy(p v1alpha1.Proof) bool {
	return p.UID == r.UID && p.Revision == r.latestID() && p.NodeSelector == Selector(r.config).String()
}

// isJoinedBy reports whether the turn of a waiting node would be a join.
func (r *revision) isJoinedBy(n *Node) bool {
	switch {
	case r.halted():
		return false
	case n.Starting:
		return r.proven || r.proof != nil
	default:
		isNew := r.StartTime.Sub(n.Created) < joinWindow && n.Report(r.config).CurrentRevision == ""
		return isNew && r.proof != nil && !n.Created.Before(r.proof.Time.Time)
	}
}

// hasJoined reports whether the latest turn of a node for this NodeConfig was a join.
func (r *revision) hasJoined(n *Node) bool {
	return n.State.AcceptedGrant(r.NodeConfig).Purpose == v1alpha1.PurposeJoin
}

// joinsAlone reports whether a revision needs a turn of its own on a new node.
func (r *revision) joinsAlone(n *Node) bool {
	i := indexOf(r.Postponed, n.Name)
	return isKata(r.NodeConfig) || (i >= 0 && r.Postponed[i].FailedJoins >= maxSharedJoins)
}

// assignJoins gives each new node one turn for all proven revisions, oldest first.
func (p planner) assignJoins(l limits) {
	byAge := func(a, b *revision) int { return compareAge(a.config, b.config) }
	due := map[*Node][]*revision{}

	for _, r := range slices.SortedStableFunc(slices.Values(p.revisions), byAge) {
		for _, n := range r.candidates() {
			if r.repeats != nil || !r.isJoinedBy(n) {
				continue
			}

			if err := p.checkDue(r, n, l); err != nil {
				r.blocked = cmp.Or(r.blocked, err)
			} else {
				due[n] = append(due[n], r)
			}
		}
	}

	for _, n := range p.Nodes {
		if len(due[n]) == 0 {
			continue
		}

		left, err := p.join(n, due[n], l)
		for _, r := range left {
			r.blocked = cmp.Or(r.blocked, err)
		}
	}
}

// join starts a turn. It returns the revisions that are not part of it, and why.
func (p planner) join(n *Node, due []*revision, l limits) (left []*revision, reason error) {
	hasJustStarted := p.Now.Sub(n.State.CreationTimestamp.Time) < acceptTimeout
	if missing := p.unreported(n); hasJustStarted && len(missing) > 0 {
		return due, fmt.Errorf("the agent on %s has not reported on %s", n.Name, missing[0].Name)
	}

	if err := p.reserve(n, l); err != nil {
		return due, err
	}

	together := []*revision{due[0]}

	for _, r := range due[1:] {
		if due[0].joinsAlone(n) || r.joinsAlone(n) {
			left = append(left, r)
		} else {
			together = append(together, r)
		}
	}

	p.startTurn(n, v1alpha1.PurposeJoin, together...)

	return left, fmt.Errorf("%s is busy with another update", n.Name)
}

// unreported returns the NodeConfigs on whose current generation a node agent has yet to report.
func (p planner) unreported(n *Node) (configs []*v1alpha1.NodeConfig) {
	for i := range p.Configs {
		nc := &p.Configs[i]
		isDue := Enabled(nc) && !isKata(nc.Name) && !nc.IsTombstone() && !nc.Spec.Suspend

		if isDue && n.Report(nc).ObservedGeneration != nc.Generation && Selector(nc).Matches(n.Labels) {
			configs = append(configs, nc)
		}
	}

	return configs
}

// awaitOlderConfigs keeps a revision from being tried on a new node that lacks what it may build on.
func (p planner) awaitOlderConfigs(r *revision, n *Node) error {
	if r.reverting() || n.Report(r.config).CurrentRevision != "" {
		return nil
	}

	for _, older := range p.revisions {
		isNew := n.Starting || older.isJoinedBy(n)
		comesFirst := isNew && older.repeats == nil && compareAge(older.config, r.config) < 0

		// A join that has failed may need r.
		if comesFirst && !older.joinsAlone(n) && !older.halted() && slices.Contains(older.candidates(), n) {
			return fmt.Errorf("%s gets %s first", n.Name, older.NodeConfig)
		}
	}

	return nil
}

// runsEverywhere reports whether all Ready nodes have a revision, and one is known to work. After a rename or
// a retry they do so without a grant, which is why no single report is enough.
func (d *decider) runsEverywhere(r *revision) (works bool) {
	selector := Selector(r.config)

	for _, n := range d.Nodes {
		if !n.Ready || n.Starting || !selector.Matches(n.Labels) {
			continue
		}

		if report := n.Report(r.config); report.Phase != v1alpha1.PhaseUpdated || report.UpdateRevision != r.latestID() {
			return false
		}

		works = works || r.passedOn(n)
	}

	return works
}

// recordProofs adds the revisions whose rollouts have completed, and drops those that have halted.
func (d *decider) recordProofs() {
	proofs := slices.Clone(d.Policy.Status.Proven)

	for _, r := range d.revisions {
		// A silent node may report an earlier revision, for which nobody waits any more.
		isComplete := r.State == v1alpha1.RolloutFinished && r.ObservedGeneration == r.config.Generation

		switch {
		case r.halted():
			proofs = slices.DeleteFunc(proofs, r.isProvenBy)
		case !isComplete, r.Leaving, slices.ContainsFunc(proofs, r.isProvenBy):
		case r.proven && r.RepeatedAs == "", d.runsEverywhere(r):
			proofs = append(proofs, v1alpha1.Proof{
				UID:          r.UID,
				Revision:     r.latestID(),
				NodeSelector: Selector(r.config).String(),
				Time:         metav1.NewTime(d.Now),
			})
		}
	}

	room := map[types.UID]int{}
	for _, nc := range d.Configs {
		room[nc.UID] = maxProofs
	}

	for _, proof := range slices.Backward(proofs) {
		if room[proof.UID] > 0 {
			room[proof.UID]--
			d.Status.Proven = append(d.Status.Proven, proof)
		}
	}

	slices.Reverse(d.Status.Proven)
}
