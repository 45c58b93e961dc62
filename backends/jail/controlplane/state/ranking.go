package state

import (
	"github.com/google/btree"

	"github.com/tlspu/keel/api/clusterapi"
)

// A Ranking orders the nodes by headroom, highest first, and then by name. A node's headroom is its free fraction of
// CPU or of memory, whichever is smaller. With this order, the scheduler usually examines only the first few nodes.
type Ranking struct {
	tree *btree.BTreeG[rank]
}

type rank struct {
	headroom float64 // the free fraction of the scarcer resource
	node     *Node
}

func newRanking() Ranking {
	const degree = 16

	return Ranking{tree: btree.NewG(degree, rank.before)}
}

func rankOf(node *Node, free clusterapi.Resources) rank {
	result := rank{node: node}

	total := node.Report.Capacity
	if total.CPU > 0 && total.Memory > 0 {
		result.headroom = min(float64(free.CPU)/float64(total.CPU), float64(free.Memory)/float64(total.Memory))
	}

	return result
}

func (r rank) before(other rank) bool {
	if r.headroom != other.headroom {
		return r.headroom > other.headroom
	}

	return r.node.Name < other.node.Name
}

// All yields the nodes, starting with the one that has the most headroom. The ranking must not change during the
// iteration.
func (r Ranking) All(yield func(*Node) bool) {
	r.tree.Ascend(func(next rank) bool { return yield(next.node) })
}

// Clone returns an independent ranking of the same nodes, in constant time.
func (r Ranking) Clone() Ranking { return Ranking{tree: r.tree.Clone()} }

// Move changes a node's rank, given its old and its new free resources. Only call it on a clone.
func (r Ranking) Move(node *Node, before, after clusterapi.Resources) {
	r.replace(rankOf(node, before), rankOf(node, after))
}

// update ranks a node again after its capacity or its free resources have changed.
func (r Ranking) update(node *Node) {
	before := node.rank
	node.rank = rankOf(node, node.Free())
	r.replace(before, node.rank)
}

func (r Ranking) add(node *Node) {
	node.rank = rankOf(node, node.Free())
	r.tree.ReplaceOrInsert(node.rank)
}

func (r Ranking) replace(before, after rank) {
	if before != after {
		r.tree.Delete(before)
		r.tree.ReplaceOrInsert(after)
	}
}

func (r Ranking) remove(node *Node) { r.tree.Delete(node.rank) }
