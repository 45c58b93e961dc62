package update

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
)

// A batch is the set of updates that a node applies together, in one turn that the controller has granted it (a slot).
// Its NodeConfigs share one watchdog, one reboot, one run of the checks and one outcome.
type batch struct {
	// members are in the order in which the slot lists them. After a crash, a member whose outcome was already stored
	// has no Attempt.
	members  []*state
	watchdog *watchdog.Watchdog
}

// add adds the update of one NodeConfig to the batch. The updates stay in the order in which the controller listed
// them.
func (bt *batch) add(s *state) {
	place := func(s *state) int {
		if s.Attempt == nil {
			return -1
		}

		return s.Attempt.Slot.Index(s.Name)
	}

	bt.members = append(bt.members, s)
	slices.SortStableFunc(bt.members, func(a, b *state) int { return cmp.Compare(place(a), place(b)) })
}

// first returns the record of the batch's first update. Use it to read what all updates of the batch share, such as the
// timeouts.
func (bt *batch) first() *attempt { return bt.members[0].Attempt }

func (bt *batch) names() (names []string) {
	for _, s := range bt.members {
		names = append(names, s.Name)
	}

	return names
}

func (bt *batch) String() string { return strings.Join(bt.names(), ", ") }

// open returns the state of each NodeConfig in bt whose update is still in progress.
func (bt *batch) open() []*state {
	return slices.DeleteFunc(slices.Clone(bt.members), func(s *state) bool { return s.Attempt == nil })
}

// isIntact reports whether bt contains an unfinished update for every NodeConfig that the
// controller told the node to update together. It is false if, for example, a state file was lost.
func (bt *batch) isIntact() bool {
	return bt.first() != nil && len(bt.open()) == len(bt.first().Slot.Revisions)
}

// disruption returns the strongest disruption, such as a drain or a reboot, that any NodeConfig of the batch allows.
func (bt *batch) disruption() v1alpha1.Disruption {
	disruption := bt.first().Rollout.Disruption
	for _, s := range bt.members {
		disruption = disruption.Max(s.Attempt.Rollout.Disruption)
	}

	return disruption
}

// damage returns what worked on the node before an earlier update broke it and could not be fully
// rolled back. It returns nil if that has happened to no NodeConfig in bt.
func (bt *batch) damage() (before *baseline) {
	for _, s := range bt.members {
		before = cmp.Or(before, s.Damage)
	}

	return before
}

// align gives all updates of the batch the same settings: the longest of each timeout, and the checks that any of them
// wants. A joining node skips what any of them skips, as it would if it applied them one by one. If any of them involves
// Secret data, all are treated as if they did.
func (bt *batch) align() {
	longest := func(of func(*v1alpha1.Rollout) time.Duration) *int64 {
		var d time.Duration
		for _, s := range bt.members {
			d = max(d, of(&s.Attempt.Rollout))
		}

		return new(int64(d / time.Second))
	}

	var skipped []string
	sensitive := false

	for _, s := range bt.members {
		skipped = append(skipped, s.Attempt.Rollout.SkipChecks...)
		sensitive = sensitive || s.Attempt.Sensitive
	}

	if !bt.first().isJoin() {
		for _, s := range bt.members {
			skipped = slices.DeleteFunc(skipped, func(check string) bool { return !s.Attempt.Rollout.Skips(check) })
		}
	}

	for _, s := range bt.members {
		a := s.Attempt
		a.Sensitive = sensitive
		a.Rollout.SkipChecks = skipped
		a.Rollout.MinReadySeconds = longest((*v1alpha1.Rollout).MinReady)
		a.Rollout.UnhealthySeconds = longest((*v1alpha1.Rollout).UnhealthyTimeout)
		a.Rollout.ProgressDeadlineSeconds = longest((*v1alpha1.Rollout).ProgressDeadline)
	}
}

// checkTestable returns a health.UnusableError if the cluster refuses the check Pod that a new revision needs. A repair
// and a deletion go ahead without it: the one is urgent, and the other has no spec in which to skip the check.
func (bt *batch) checkTestable(configs []*nodeconfig.Config) error {
	a := bt.first()
	needsPod := func(c *nodeconfig.Config) bool { return !c.Deleted && !c.Rollout.Skips(v1alpha1.CheckNewPod) }

	if a.Node.Connectivity.Pods.Refused && a.Slot.Purpose == v1alpha1.PurposeCanary && slices.ContainsFunc(configs, needsPod) {
		return health.UnusableError(a.Untested)
	}

	return nil
}
