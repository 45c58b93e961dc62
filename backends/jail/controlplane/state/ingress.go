package state

// An Ingress stays on its node, because public DNS points there.
type Ingress struct {
	IngressRecord

	Needs    Requirement
	Revision uint64 // of this generation; 0 if it is from an earlier term
	Reason   string // why it is pending
}

// Name is unique among Ingresses.
func (i *Ingress) Name() string { return i.Document.Metadata.Name }

// SaveIngress stores a new generation of an Ingress.
func (s *State) SaveIngress(record IngressRecord) {
	name := record.Document.Metadata.Name
	record.Generation = s.journal.nextGeneration()
	s.journal.Put(IngressPrefix+name, record)

	old := s.Ingresses[name]
	if old != nil {
		s.unindexIngress(old)
	}

	saved := s.indexIngress(record, s.journal.Revision())
	if old != nil && record.Node == "" {
		saved.Reason = old.Reason // until the next scheduling pass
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
	}

	s.Ingresses[ingress.Name()] = ingress

	if node := s.Nodes[ingress.Node]; node != nil {
		node.Ingresses[ingress.Name()] = ingress
		node.Changed = s.journal.Revision()
	}

	return ingress
}

func (s *State) unindexIngress(ingress *Ingress) {
	delete(s.Ingresses, ingress.Name())

	if node := s.Nodes[ingress.Node]; node != nil {
		delete(node.Ingresses, ingress.Name())
		node.Changed = s.journal.Revision()
	}
}
