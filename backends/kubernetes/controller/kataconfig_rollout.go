package controller

import (
	"cmp"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
)

// approval returns the value of kata.ApprovedAnnotation for a Node that c is assigned to.
func (c *claim) approval(n *nodeInfo) string {
	switch {
	case c.rollout == nil:
		return ""
	case slices.Contains(c.rollout.Updating, n.name):
		return c.rollout.ContentHash
	}

	return cmp.Or(n.applied, kata.Absent)
}

// advanceKataRollout returns the next status.rollout. Storing it with an optimistic lock, before
// NodeReconciler approves any Node, is what enforces maxUnavailable.
func advanceKataRollout(
	kc *v1alpha1.KataConfig,
	all kataClaims,
	nodes map[string]*nodeInfo,
	timedOut func(*nodeInfo) bool,
	now time.Time,
) *v1alpha1.KataRolloutStatus {
	c := newKataClaim(kc)
	if c.rollout == nil || !c.source.available() {
		return c.rollout
	}

	previous := c.rollout
	next := &v1alpha1.KataRolloutStatus{ContentHash: c.source.hash}
	if previous.ContentHash == next.ContentHash {
		next.Failure = previous.Failure
	}

	maxUnavailable := int(ptr.Deref(kc.Spec.Rollout.MaxUnavailable, 1))
	limit := 1 // until one node has shown that the content works
	unavailable := 0
	var waiting []string

	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		n := nodes[name]
		if !c.selector.Matches(n.labels) {
			continue
		}

		oldest := cmp.Or(all.oldest(n), &c.claim)
		reason, message := deliveryState(n, &c.claim, oldest, timedOut(n))
		failedHere := next.Failure != nil && next.Failure.Node == name

		switch {
		case reason == reasonConflict:
			continue
		case reason == reasonReady:
			limit = maxUnavailable
			if failedHere {
				next.Failure = nil
			}

			continue
		case slices.Contains(previous.Updating, name), n.failure != "": // new content may be the fix
			next.Updating = append(next.Updating, name)
		case !n.ready || n.applied == next.ContentHash:
			unavailable++
		default:
			waiting = append(waiting, name)
		}

		if reason != reasonPending && n.approved == next.ContentHash {
			next.Failure = cmp.Or(next.Failure, &v1alpha1.NodeIssue{
				Node:    name,
				Message: message,
				Time:    metav1.NewTime(now.Truncate(time.Second)),
			})
		}
	}

	room := min(limit, maxUnavailable-unavailable) - len(next.Updating)
	if next.Failure == nil && room > 0 {
		admitted := waiting[:min(room, len(waiting))]
		next.Updating = append(next.Updating, admitted...)
		slices.Sort(next.Updating)
	}

	return next
}
