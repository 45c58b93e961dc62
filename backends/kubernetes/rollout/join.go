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
	// maxVerified is how many verified revisions of each NodeConfig are remembered. Remembering earlier revisions lets
	// the controller recognize a revert to one of them.
	maxVerified = 3
	// maxSharedJoins is how many joins of a revision may fail before the revision gets a slot of its own. This keeps
	// one bad revision from blocking all the others on a new node.
	maxSharedJoins = 2
	// joinWindow is how long after its creation a node without the startup taint is treated as new. An older node that
	// lacks the NodeConfig may have been selected by a label change, and does not join.
	joinWindow = time.Hour
)

// latestID returns the newest revision ID of the content that r rolls out. It differs from
// r.Revision if the ID has changed but the content has not, for example after a Secret got a new
// annotation.
func (r *revision) latestID() string { return cmp.Or(r.RepeatedAs, r.Revision) }

func (r *revision) isVerifiedBy(p v1alpha1.VerifiedRevision) bool {
	return p.UID == r.UID && p.Revision == r.latestID() && p.NodeSelector == Selector(r.config).String()
}

// isJoinedBy reports whether a waiting node gets the revision as part of joining the cluster, without waiting for its
// turn in the rollout. The node must be new, and the revision must already have proved to work on other nodes.
func (r *revision) isJoinedBy(n *Node) bool {
	switch {
	case r.halted():
		return false
	case n.Starting:
		return r.verified || r.verification != nil
	default:
		isNew := r.StartTime.Sub(n.Created) < joinWindow && n.Report(r.config).CurrentRevision == ""
		return isNew && r.verification != nil && !n.Created.Before(r.verification.Time.Time)
	}
}

// hasJoined reports whether the node got its last update of this NodeConfig as part of joining the cluster, without
// waiting for its turn in a rollout.
func (r *revision) hasJoined(n *Node) bool {
	return n.State.AcceptedSlot(r.NodeConfig).Purpose == v1alpha1.PurposeJoin
}

// joinsAlone reports whether the new node n must apply r in an update of its own, instead of
// together with its other NodeConfigs. That is so for a KataConfig, and after maxSharedJoins failed
// attempts that included r.
func (r *revision) joinsAlone(n *Node) bool {
	i := indexOf(r.Postponed, n.Name)
	return isKata(r.NodeConfig) || (i >= 0 && r.Postponed[i].FailedJoins >= maxSharedJoins)
}

// assignJoins lets each new node apply, in a single update, all the revisions that it needs and that have proved to
// work on other nodes. The revision of the oldest NodeConfig comes first.
func (p planner) assignJoins(l limits) {
	byAge := func(a, b *revision) int { return compareAge(a.config, b.config) }
	due := map[*Node][]*revision{}

	for _, r := range slices.SortedStableFunc(slices.Values(p.revisions), byAge) {
		for _, n := range r.candidates() {
			if r.repeats != nil || !r.isJoinedBy(n) {
				continue
			}

			if err := p.checkDueAlone(r, n, l); err != nil {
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

// join gives a new node one permission to update (a slot), for as many of the given revisions as can be applied
// together. It returns the revisions that have to wait, and the reason.
func (p planner) join(n *Node, due []*revision, l limits) (left []*revision, reason error) {
	hasJustStarted := p.Now.Sub(n.State.CreationTimestamp.Time) < acceptTimeout
	if missing := p.unreported(n); hasJustStarted && len(missing) > 0 {
		return due, fmt.Errorf("the agent on %s has not reported on %s", n.Name, missing[0].Name)
	}

	if err := p.checkControlPlane(due[0], n); err != nil {
		return due, err
	}

	if err := p.checkRoom(n, l); err != nil {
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

	p.startSlot(n, l, v1alpha1.PurposeJoin, together...)

	return left, fmt.Errorf("%s is busy with another update", n.Name)
}

// unreported returns the NodeConfigs whose current generation a node's agent has not reported on yet. It considers only
// NodeConfigs that have a rollout and select the node.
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

// awaitOlderConfigs returns an error if a new node still waits for an older NodeConfig. The given revision may depend
// on that NodeConfig, and should not be tried without it.
func (p planner) awaitOlderConfigs(r *revision, n *Node) error {
	if r.reverting() || n.Report(r.config).CurrentRevision != "" {
		return nil
	}

	for _, older := range p.revisions {
		isNew := n.Starting || older.isJoinedBy(n)
		comesFirst := isNew && older.repeats == nil && compareAge(older.config, r.config) < 0

		// Do not wait for an older NodeConfig whose joins keep failing, because it may in turn depend on r.
		if comesFirst && !older.joinsAlone(n) && !older.halted() && slices.Contains(older.candidates(), n) {
			return fmt.Errorf("%s must apply %s first", n.Name, older.NodeConfig)
		}
	}

	return nil
}

// runsEverywhere reports whether all selected Ready nodes have revision r, and at least one of them
// has passed the health checks with it.
func (d *decider) runsEverywhere(r *revision) (works bool) {
	// After a rename or a retry, nodes adopt a revision without a slot. The controller cannot
	// verify what a single node reports without a slot, so all nodes must agree.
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

// recordVerified updates Status.Verified, the list of revisions that are known to work. It adds the revisions whose
// rollouts have completed, removes those that have halted, and keeps the latest maxVerified revisions of each
// NodeConfig.
func (d *decider) recordVerified() {
	verifications := slices.Clone(d.Policy.Status.Verified)

	for _, r := range d.revisions {
		// Require the current generation. An unreachable node may still report an earlier revision, whose rollout looks
		// finished only because no node waits for it any more.
		isComplete := r.State == v1alpha1.RolloutFinished && r.ObservedGeneration == r.config.Generation

		switch {
		case r.halted():
			verifications = slices.DeleteFunc(verifications, r.isVerifiedBy)
		case !isComplete, r.Leaving, slices.ContainsFunc(verifications, r.isVerifiedBy):
		case r.verified && r.RepeatedAs == "", d.runsEverywhere(r):
			verifications = append(verifications, v1alpha1.VerifiedRevision{
				UID:          r.UID,
				Revision:     r.latestID(),
				NodeSelector: Selector(r.config).String(),
				Time:         metav1.NewTime(d.Now),
			})
		}
	}

	room := map[types.UID]int{}
	for _, nc := range d.Configs {
		room[nc.UID] = maxVerified
	}

	for _, verification := range slices.Backward(verifications) {
		if room[verification.UID] > 0 {
			room[verification.UID]--
			d.Status.Verified = append(d.Status.Verified, verification)
		}
	}

	slices.Reverse(d.Status.Verified)
}
