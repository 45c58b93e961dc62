package state

import "time"

// An Ingress is an [IngressRecord] together with its scheduling state. The scheduler does not move an Ingress to other
// nodes, because public DNS records point to the current ones.
type Ingress struct {
	IngressRecord

	Needs    Requirement
	Revision uint64        // the store's revision when this generation was saved; 0 if in an earlier term
	Reason   string        // why the Ingress is pending
	Since    time.Duration // when this generation was saved
}

// Name returns the name of the Ingress.
func (i *Ingress) Name() string { return i.Document.Metadata.Name }

// NodesOf returns the nodes that serve an Ingress. The node that orders the certificate comes first.
func (s *State) NodesOf(ingress *Ingress) (nodes []*Node) {
	for _, name := range append([]string{ingress.Node}, ingress.Others...) {
		if node := s.Nodes[name]; node != nil {
			nodes = append(nodes, node)
		}
	}

	return nodes
}

// SaveIngress stores a new or changed Ingress, with a new version number (generation).
func (s *State) SaveIngress(record IngressRecord) {
	name := record.Document.Metadata.Name
	record.Generation = s.journal.nextGeneration()
	s.journal.Put(IngressPrefix+name, record)

	old := s.Ingresses[name]
	if old != nil {
		s.unindexIngress(old)
	}

	saved := s.indexIngress(record, s.journal.Revision())
	s.refreshBackends(saved)

	if old != nil && record.Node == "" {
		saved.Reason = old.Reason // keep showing it until the next scheduling pass
	}
}

// ForgetIngress deletes the record of an Ingress.
func (s *State) ForgetIngress(ingress *Ingress) {
	s.journal.Delete(IngressPrefix + ingress.Name())
	s.unindexIngress(ingress)
}

func (s *State) indexIngress(record IngressRecord, revision uint64) *Ingress {
	ingress := &Ingress{
		IngressRecord: record,
		Needs:         s.requirements.ofIngress(record.Document.Spec),
		Revision:      revision,
		Since:         s.Now,
	}

	s.Ingresses[ingress.Name()] = ingress

	for _, node := range s.NodesOf(ingress) {
		node.Ingresses[ingress.Name()] = ingress
		node.Changed = s.journal.Revision()
	}

	return ingress
}

func (s *State) unindexIngress(ingress *Ingress) {
	delete(s.Ingresses, ingress.Name())
	s.refreshBackends(ingress)

	for _, node := range s.NodesOf(ingress) {
		delete(node.Ingresses, ingress.Name())
		node.Changed = s.journal.Revision()
	}
}
