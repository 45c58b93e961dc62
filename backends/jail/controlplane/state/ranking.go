package state

import "github.com/google/btree"

// A Ranking orders all nodes by headroom in their scarcer resource, then by name, so that a
// placement usually examines only the first few.
type Ranking struct {
	tree *btree.BTreeG[*Node]
}

func newRanking() Ranking {
	const degree = 16

	return Ranking{tree: btree.NewG(degree, ranksBefore)}
}

func ranksBefore(a, b *Node) bool {
	if a.headroom != b.headroom {
		return a.headroom > b.headroom
	}

	return a.Name < b.Name
}

// All yields the best node first. The ranking must not change meanwhile.
func (r Ranking) All(yield func(*Node) bool) { r.tree.Ascend(yield) }

// Clone returns an independent ranking of the same nodes, in constant time.
func (r Ranking) Clone() Ranking { return Ranking{tree: r.tree.Clone()} }

// Update inserts a node, or moves it after its free resources have changed. A clone of a node takes
// the place of the original.
func (r Ranking) Update(node *Node) {
	free := node.Free()
	total := node.Report.Capacity

	headroom := 0.0
	if total.CPU > 0 && total.Memory > 0 {
		headroom = min(float64(free.CPU)/float64(total.CPU), float64(free.Memory)/float64(total.Memory))
	}

	if headroom != node.headroom {
		r.remove(node)
		node.headroom = headroom
	}

	r.tree.ReplaceOrInsert(node)
}

func (r Ranking) remove(node *Node) { r.tree.Delete(node) }
