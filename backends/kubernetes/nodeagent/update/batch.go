package update

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
)

// A batch is the set of updates that a node applies in one slot. Its NodeConfigs share one watchdog, one reboot, one
// run of the checks and one outcome.
type batch struct {
	// members are in the order of the slot. After a crash, some may have no Attempt any more.
	members  []*state
	watchdog *watchdog.Watchdog
}

// add inserts a member at its place.
func (t *batch) add(s *state) {
	place := func(s *state) int {
		if s.Attempt == nil {
			return -1
		}

		return slices.IndexFunc(s.Attempt.Slot.With, func(g v1alpha1.SlotRevision) bool { return g.NodeConfig == s.Name })
	}

	t.members = append(t.members, s)
	slices.SortStableFunc(t.members, func(a, b *state) int { return cmp.Compare(place(a), place(b)) })
}

// first returns the attempt that stands for all in what they share.
func (t *batch) first() *attempt { return t.members[0].Attempt }

func (t *batch) names() (names []string) {
	for _, s := range t.members {
		names = append(names, s.Name)
	}

	return names
}

func (t *batch) String() string { return strings.Join(t.names(), ", ") }

// open returns the members whose outcome is not stored yet.
func (t *batch) open() []*state {
	return slices.DeleteFunc(slices.Clone(t.members), func(s *state) bool { return s.Attempt == nil })
}

// isIntact reports whether there is an attempt for each revision of the slot.
func (t *batch) isIntact() bool {
	return t.first() != nil && len(t.open()) == len(t.first().Slot.Revisions())
}

// disruption returns what the members together may do to the node.
func (t *batch) disruption() v1alpha1.Disruption {
	disruption := t.first().Rollout.Disruption
	for _, s := range t.members {
		disruption = disruption.Max(s.Attempt.Rollout.Disruption)
	}

	return disruption
}

// damage returns the node's health before an incomplete rollback of any member, or nil.
func (t *batch) damage() (before *baseline) {
	for _, s := range t.members {
		before = cmp.Or(before, s.Damage)
	}

	return before
}

// align gives all attempts the longest of their times, and what any of them skips or hides.
func (t *batch) align() {
	longest := func(of func(*v1alpha1.Rollout) time.Duration) *int64 {
		var d time.Duration
		for _, s := range t.members {
			d = max(d, of(&s.Attempt.Rollout))
		}

		return new(int64(d / time.Second))
	}

	var skipped []string
	sensitive := false

	for _, s := range t.members {
		skipped = append(skipped, s.Attempt.Rollout.SkipChecks...)
		sensitive = sensitive || s.Attempt.Sensitive
	}

	for _, s := range t.members {
		a := s.Attempt
		a.Sensitive = sensitive
		a.Rollout.SkipChecks = skipped
		a.Rollout.MinReadySeconds = longest((*v1alpha1.Rollout).MinReady)
		a.Rollout.UnhealthySeconds = longest((*v1alpha1.Rollout).UnhealthyTimeout)
		a.Rollout.ProgressDeadlineSeconds = longest((*v1alpha1.Rollout).ProgressDeadline)
	}
}

// A memberError is a failure that is known to be that of one NodeConfig.
type memberError struct {
	name string
	err  error
}

func (e *memberError) Error() string { return e.err.Error() }
func (e *memberError) Unwrap() error { return e.err }

// blame spares the members that a failure is known not to come from, and returns its description.
func (t *batch) blame(cause error) string {
	culprit, known := errors.AsType[*memberError](cause)

	for _, s := range t.open() {
		s.Attempt.Bystander = known && s.Name != culprit.name
	}

	return health.Describe(cause)
}

// suspects returns the members that may have caused a failure.
func (t *batch) suspects() (names []string) {
	for _, s := range t.open() {
		if !s.Attempt.Bystander {
			names = append(names, s.Name)
		}
	}

	return names
}
