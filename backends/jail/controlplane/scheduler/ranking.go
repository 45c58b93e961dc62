package scheduler

import (
	"cmp"
	"slices"
)

// A ranking orders all nodes by headroom in their scarcer resource, then by name, so that a
// placement usually examines only the first few.
type ranking []*node

func (r *ranking) search(n *node) (index int, found bool) {
	return slices.BinarySearchFunc(*r, n, func(a, b *node) int {
		return cmp.Or(cmp.Compare(b.headroom, a.headroom), cmp.Compare(a.Name, b.Name))
	})
}

func (r *ranking) remove(n *node) {
	if i, found := r.search(n); found {
		*r = slices.Delete(*r, i, i+1)
	}
}

// update inserts a node, or moves it after its free resources have changed.
func (r *ranking) update(n *node) {
	free, total := n.free(), n.report.Capacity
	headroom := 0.0
	if total.CPU > 0 && total.Memory > 0 {
		headroom = min(float64(free.CPU)/float64(total.CPU), float64(free.Memory)/float64(total.Memory))
	}
	if _, found := r.search(n); found && headroom == n.headroom {
		return
	}
	r.remove(n)
	n.headroom = headroom
	i, _ := r.search(n)
	*r = slices.Insert(*r, i, n)
}
