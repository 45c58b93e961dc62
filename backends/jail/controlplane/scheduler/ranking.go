package scheduler

import "github.com/google/btree"

// A ranking orders all nodes by headroom in their scarcer resource, then by name, so that a
// placement usually examines only the first few.
type ranking struct{ tree *btree.BTreeG[*node] }

func newRanking() ranking {
	const degree = 16
	return ranking{btree.NewG(degree, func(a, b *node) bool {
		return a.headroom > b.headroom || a.headroom == b.headroom && a.Name < b.Name
	})}
}

// all yields the best node first. The ranking must not change meanwhile.
func (r ranking) all(yield func(*node) bool) { r.tree.Ascend(yield) }

func (r ranking) remove(n *node) { r.tree.Delete(n) }

// update inserts a node, or moves it after its free resources have changed.
func (r ranking) update(n *node) {
	free, total := n.free(), n.report.Capacity
	headroom := 0.0
	if total.CPU > 0 && total.Memory > 0 {
		headroom = min(float64(free.CPU)/float64(total.CPU), float64(free.Memory)/float64(total.Memory))
	}
	if headroom != n.headroom {
		r.remove(n)
		n.headroom = headroom
	}
	r.tree.ReplaceOrInsert(n)
}
