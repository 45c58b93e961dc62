package state

import (
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// Copies returns the former nodes of a rescheduled replica on which its old instance may still be
// running. The old instance runs until the new one is ready. The caller must not modify the result.
func (s *State) Copies(replica *Jail) []*Node { return s.copies[replica.Name()] }

// DropCopy forgets the old jail that the named replica left running on a node when it was assigned elsewhere. The node
// deletes that jail when it gets its next assignments.
func (s *State) DropCopy(name string, node *Node) {
	s.removeCopy(name, node)
	s.stopServing(name, node)
}

func (s *State) removeCopy(name string, node *Node) {
	others := slices.DeleteFunc(slices.Clone(s.copies[name]), func(other *Node) bool { return other == node })
	if len(others) == 0 {
		delete(s.copies, name)
	} else {
		s.copies[name] = others
	}
}

func (s *State) stopServing(name string, node *Node) {
	if _, serving := node.Serving[name]; !serving {
		return
	}

	delete(node.Serving, name)
	s.saveServing(node)
	node.Changed = s.journal.Revision()
	s.unsettleServiceOf(name)
}

func (s *State) saveServing(node *Node) {
	if len(node.Serving) == 0 {
		s.journal.Delete(ServingPrefix + node.Name)
	} else {
		s.journal.Put(ServingPrefix+node.Name, ServingRecord{Replicas: node.Serving})
	}
}

func (s *State) loadServing(records map[string]ServingRecord) {
	for _, nodeName := range SortedKeys(records) {
		node := s.Nodes[nodeName]

		for name, address := range records[nodeName].Replicas {
			replica := s.Jails[name]
			if node == nil || replica == nil {
				continue
			}

			node.Serving[name] = address

			if replica.Node != nodeName {
				s.copies[name] = append(s.copies[name], node)
			}
		}
	}
}

// leaveCopy remembers that the replica old, which is being reassigned to the node destination, may
// still be serving on its previous node. destination is empty if no new node has been chosen. See
// [State.Copies].
func (s *State) leaveCopy(old *Jail, destination string) {
	if old.Node == destination {
		return
	}

	s.removeCopy(old.Name(), s.Nodes[destination])

	if node := s.Nodes[old.Node]; node != nil && node.Serving[old.Name()].IsValid() {
		s.copies[old.Name()] = append(s.copies[old.Name()], node)
	}
}

// forgetServing forgets all addresses at which a replica may still be answering requests, on its
// current node and on the nodes that it was moved from.
func (s *State) forgetServing(replica *Jail) {
	for _, node := range s.Copies(replica) {
		s.DropCopy(replica.Name(), node)
	}

	if node := s.Nodes[replica.Node]; node != nil {
		s.stopServing(replica.Name(), node)
	}
}

// noteServing remembers the address of a replica that is ready, and reports whether that address has changed.
func (n *Node) noteServing(name string, reported *clusterapi.JailState) (changed bool) {
	address, valid := n.addressOf(reported)
	if !valid || n.Serving[name] == address {
		return false
	}

	n.Serving[name] = address

	return true
}

// dropReusedAddresses forgets the address at which a replica was serving, once another jail on the node has that
// address. Otherwise the other jail would get the replica's traffic if the node became unreachable.
func (s *State) dropReusedAddresses(node *Node) {
	var left []string

	for name, served := range node.Serving {
		reported := node.Report.Jails[name]
		if address, _ := node.addressOf(&reported); address != served {
			left = append(left, name)
		}
	}

	if len(left) == 0 {
		return
	}

	taken := map[netip.Addr]bool{}

	for _, reported := range node.Report.Jails {
		address, _ := node.addressOf(&reported)
		taken[address] = true
	}

	slices.Sort(left)

	for _, name := range left {
		if taken[node.Serving[name]] {
			s.DropCopy(name, node)
		}
	}
}

// addressOf parses the address that a node reports for a jail. The address is only valid inside the node's subnet, so
// that a node cannot direct traffic anywhere else.
func (n *Node) addressOf(reported *clusterapi.JailState) (address netip.Addr, valid bool) {
	address, err := netip.ParseAddr(reported.Status.Address)

	return address, err == nil && n.Subnet.Contains(address)
}
