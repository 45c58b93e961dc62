package state

import (
	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A Node is a host, with what it has reported and what is assigned to it.
type Node struct {
	NodeRecord

	Status string // such as clusterapi.Alive
	Report *clusterapi.Report
	Seen   clusterapi.Position // the newest state of the store that it has received

	Jails     map[string]*Jail
	Ingresses map[string]*Ingress
	Changed   uint64 // the revision at which its assignments last changed

	placed    clusterapi.Resources // of Jails
	unmanaged clusterapi.Resources // of the jails that the cluster does not own
	rank      rank                 // its entry in the Ranking
}

// Alive reports whether the node sends heartbeats and follows this store.
func (n *Node) Alive() bool { return n.Status == clusterapi.Alive }

// Committed returns the sum of the limits of all its jails.
func (n *Node) Committed() clusterapi.Resources { return n.placed.Plus(n.unmanaged) }

// Free returns the capacity that is not committed. It is negative if the node is overcommitted.
func (n *Node) Free() clusterapi.Resources {
	return n.Report.Capacity.Minus(n.Committed())
}

func resourcesOf(cpu apijail.CPU, memory apijail.Memory) clusterapi.Resources {
	percent, _ := cpu.Percent() // documents are validated
	bytes, _ := memory.Bytes()

	return clusterapi.Resources{CPU: percent, Memory: bytes}
}

func (s *State) indexNode(record NodeRecord) *Node {
	node := &Node{
		NodeRecord: record,
		Status:     clusterapi.Unknown,
		Report:     new(clusterapi.Report),
		Jails:      map[string]*Jail{},
		Ingresses:  map[string]*Ingress{},
	}

	s.Nodes[node.Name] = node
	s.subnets[node.Subnet] = true
	s.Ranking.add(node)

	return node
}

// AddNode stores a new node.
func (s *State) AddNode(record NodeRecord) *Node {
	s.journal.Put(NodePrefix+record.Name, record)

	return s.indexNode(record)
}

// UpdateNode stores a node's record if it has changed. The name and the subnet must be the same.
func (s *State) UpdateNode(node *Node, record NodeRecord) (changed bool) {
	if record == node.NodeRecord {
		return false
	}

	node.NodeRecord = record
	s.journal.Put(NodePrefix+node.Name, record)
	node.Changed = s.journal.Revision()
	s.unsettleServicesOn(node)

	return true
}

// RemoveNode deletes a node, to which nothing may be assigned.
func (s *State) RemoveNode(node *Node) {
	s.Volumes.replaceReported(node.Name, node.Report.Volumes, nil)
	s.Ranking.remove(node)
	delete(s.subnets, node.Subnet)
	delete(s.Nodes, node.Name)

	s.journal.Delete(NodePrefix + node.Name)
}

// SetStatus records that a node has, for example, become alive or dead.
func (s *State) SetStatus(node *Node, status string) {
	node.Status = status
	s.touched = true
	s.unsettleServicesOn(node)
}

func (s *State) unsettleServicesOn(node *Node) {
	for _, jail := range node.Jails {
		if service := s.Services[jail.Service]; service != nil {
			service.Settled = false
		}
	}
}

// SetReport records a node's complete report, which must not be modified afterwards.
func (s *State) SetReport(node *Node, report *clusterapi.Report) {
	s.Volumes.replaceReported(node.Name, node.Report.Volumes, report.Volumes)

	for name, jail := range node.Jails {
		if service := s.Services[jail.Service]; service != nil && service.Settled {
			service.Settled = !affectsService(node.Report.Jails[name], report.Jails[name])
		}
	}

	node.Report = report
	node.unmanaged = clusterapi.Resources{}
	for _, reported := range report.Jails {
		if reported.Generation == 0 {
			limits := reported.Status.Limits
			node.unmanaged = node.unmanaged.Plus(resourcesOf(limits.CPU, limits.Memory))
		}
	}

	s.Ranking.update(node)
	s.touched = true
}

func affectsService(before, after clusterapi.JailState) bool {
	return before.Generation != after.Generation ||
		before.Status.Ready != after.Status.Ready ||
		before.Status.Address != after.Status.Address
}
