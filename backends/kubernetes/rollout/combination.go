package rollout

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A combination is a set of revisions that are being rolled out, and that one node has at the same time. Each of them
// may have passed on another node, and together they may still break a node.
type combination []*revision

// with returns a copy of the combination that also has the given revisions. It omits prunings, of which a node keeps no
// report.
func (c combination) with(revisions ...*revision) combination {
	c = slices.Clone(c)

	for _, r := range revisions {
		if !r.Leaving && !slices.Contains(c, r) {
			c = append(c, r)
		}
	}

	return c
}

// overlaps reports whether two combinations have more than one revision in common.
func (c combination) overlaps(other combination) bool {
	return len(c)+len(other)-len(c.with(other...)) > 1
}

func namesOf(revisions []*revision) (names []string) {
	for _, r := range revisions {
		names = append(names, r.NodeConfig)
	}

	slices.Sort(names)

	return names
}

// combinations knows which revisions the running rollouts have put on each node.
type combinations struct {
	on     map[*Node]combination
	passed map[string]bool // caches hasPassed
}

func newCombinations(revisions []*revision) *combinations {
	all := &combinations{on: map[*Node]combination{}, passed: map[string]bool{}}

	for _, r := range revisions {
		for _, n := range r.updated {
			all.on[n] = all.on[n].with(r)
		}
	}

	return all
}

// hasPassed reports whether some node has passed its checks with all revisions of a combination.
func (all *combinations) hasPassed(c combination) bool {
	if len(c) < 2 {
		return true // a single revision has its canary
	}

	var key strings.Builder
	for _, r := range c {
		key.WriteString(r.NodeConfig + " " + r.Revision + " ")
	}

	passed, isKnown := all.passed[key.String()]
	if !isKnown {
		passed = slices.ContainsFunc(c[0].updated, func(n *Node) bool {
			return !slices.ContainsFunc(c, func(r *revision) bool { return !slices.Contains(all.on[n], r) || !r.passedOn(n) })
		})

		all.passed[key.String()] = passed
	}

	return passed
}

// suspects returns the other revisions that may share the blame for a revision's failure on a node, which may be nil.
// These are the ones that the node has, and that have never passed together with the failed one.
func (all *combinations) suspects(failed *revision, n *Node) []*revision {
	if n == nil || n.Report(failed.config).OwnFault {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(all.on[n]), func(r *revision) bool { return all.hasPassed(combination{failed}.with(r)) })
}

// recordClashes notes a revision's failures in the other revisions that may share the blame. The note outlasts the failed
// revision, whose changes remain on other nodes for a while after it was deleted or corrected.
func (d *decider) recordClashes(failed *revision) {
	for _, failure := range failed.Failures {
		for _, r := range d.combinations.suspects(failed, d.node(failure.Node)) {
			if failure.UnconfirmedBy == "" && !slices.Contains(r.Clashes, failed.assigned()) {
				r.Clashes = append(r.Clashes, failed.assigned())
			}
		}
	}
}

// checkClashes returns an error if a node would keep a revision that has failed together with the given one.
func (p planner) checkClashes(r *revision, n *Node, together []*revision) error {
	for _, clash := range r.Clashes {
		report := n.State.Status.Rollouts[clash.NodeConfig]
		hasClash := report.CurrentRevision == clash.Revision || (report.Leaving && report.Phase != v1alpha1.PhaseUpdated)

		other := p.revision(clash.NodeConfig, clash.Revision)
		isCurrent := other != nil && other.ObservedGeneration == other.config.Generation && !other.reverting()

		switch {
		case !hasClash, slices.Contains(namesOf(together), clash.NodeConfig):
		case isCurrent:
			return stallError(fmt.Sprintf("%s has %s, which has failed together with %s: correct or revert one of them",
				n.Name, clash.NodeConfig, r.NodeConfig))
		default:
			return fmt.Errorf("%s must update %s first, which has failed together with %s", n.Name, clash.NodeConfig, r.NodeConfig)
		}
	}

	return nil
}

// checkCombination returns an error if a slot would give a node an untried combination while another node is trying it,
// or one that has already failed.
func (p planner) checkCombination(n *Node, together []*revision) error {
	for _, r := range together {
		if err := p.checkClashes(r, n, together); err != nil {
			return err
		}
	}

	all := p.combinations

	planned := all.on[n].with(together...)
	if all.hasPassed(planned) {
		return nil
	}

	for _, slot := range p.Status.Slots {
		tried := all.on[p.node(slot.Node)].with(p.revisionsOf(slot.Spec)...)

		if slot.Spec.Purpose == v1alpha1.PurposeCanary && tried.overlaps(planned) && !all.hasPassed(tried) {
			return fmt.Errorf("%s tries the combination of %s first", slot.Node, abbreviate(namesOf(tried)))
		}
	}

	return nil
}
