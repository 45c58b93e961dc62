package rollout

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
)

// RevisionSummary is one entry of a NodeConfig's rollout history: a revision, and the nodes that have it, wait for it
// or have rolled it back.
type RevisionSummary struct {
	Revision   string `json:"revision"`
	Generation int64  `json:"generation"`
	// Time is when the first node reached an outcome for the revision. It is zero if no node has done so yet.
	Time time.Time `json:"time,omitzero"`
	// Current, Waiting and RolledBack list the nodes that enforce the revision, that wait for it, and on which it
	// failed or was undone.
	Current    []string `json:"current"`
	Waiting    []string `json:"waiting"`
	RolledBack []string `json:"rolledBack"`
}

// History returns a summary of each revision of a NodeConfig that any of the nodes reports or remembers, oldest first.
func History(nc *v1alpha1.NodeConfig, nodes []*Node) []*RevisionSummary {
	byID := map[string]*RevisionSummary{}

	find := func(id string, generation int64) *RevisionSummary {
		if byID[id] == nil {
			byID[id] = &RevisionSummary{Revision: id, Current: []string{}, Waiting: []string{}, RolledBack: []string{}}
		}

		byID[id].Generation = max(byID[id].Generation, generation)

		return byID[id]
	}

	for _, n := range nodes {
		r := n.Report(nc)

		for _, record := range r.History {
			summary := find(record.Revision, record.Generation)

			if summary.Time.IsZero() || record.Time.Time.Before(summary.Time) {
				summary.Time = record.Time.UTC()
			}
			if record.Phase != v1alpha1.PhaseUpdated {
				summary.RolledBack = append(summary.RolledBack, n.Name)
			}
		}

		if r.CurrentRevision != "" {
			summary := find(r.CurrentRevision, 0)
			summary.Current = append(summary.Current, n.Name)
		}

		if r.Phase == v1alpha1.PhaseWaiting || r.Phase == v1alpha1.PhaseUpdating {
			summary := find(r.UpdateRevision, r.ObservedGeneration)
			summary.Waiting = append(summary.Waiting, n.Name)
		}
	}

	untried := func(s *RevisionSummary) int {
		if s.Time.IsZero() {
			return 1
		}

		return 0
	}

	return slices.SortedFunc(maps.Values(byID), func(a, b *RevisionSummary) int {
		return cmp.Or(
			cmp.Compare(a.Generation, b.Generation),
			cmp.Compare(untried(a), untried(b)),
			a.Time.Compare(b.Time),
			cmp.Compare(a.Revision, b.Revision),
		)
	})
}

// MostCommon returns the revision with the highest count, or "". In a tie, the lowest ID wins.
func MostCommon(counts map[string]int) (best string) {
	for _, revision := range slices.Sorted(maps.Keys(counts)) {
		if counts[revision] > counts[best] {
			best = revision
		}
	}

	return best
}
