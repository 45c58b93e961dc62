package state

import (
	"crypto/sha256"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// A Service is a service with its replicas.
type Service struct {
	ServiceRecord

	Replicas  map[int]*Jail // by index
	Published Published

	// Settled lets scheduling skip the service until it, a replica or a replica's node changes.
	Settled bool

	// Derived from the template.
	resources clusterapi.Resources
	needs     Requirement
}

// Published is what nodes are told about a service.
type Published struct {
	Endpoints clusterapi.Endpoints
	Revision  uint64            // of the network that introduced Endpoints
	Digest    [sha256.Size]byte // of the name and Endpoints
}

// Name is unique among services.
func (s *Service) Name() string { return s.Document.Metadata.Name }

// Replica returns a replica of the current template, which has no node and is not saved.
func (s *Service) Replica(index int) *Jail {
	return &Jail{
		JailRecord: JailRecord{
			Document: s.Document.Replica(index),
			Image:    s.Image,
			Recreate: true,
			Service:  s.Name(),
			Index:    index,
			Template: s.Template,
		},
		Resources: s.resources,
		Needs:     s.needs,
	}
}

// SaveService stores a new or changed service.
func (s *State) SaveService(record ServiceRecord) {
	s.journal.Put(ServicePrefix+record.Document.Metadata.Name, record)
	s.indexService(record)
}

// ForgetService deletes the record of a service that has no replicas.
func (s *State) ForgetService(name string) {
	s.journal.Delete(ServicePrefix + name)
	delete(s.Services, name)
}

func (s *State) indexService(record ServiceRecord) {
	name := record.Document.Metadata.Name
	service := s.Services[name]
	if service == nil {
		service = &Service{Replicas: map[int]*Jail{}}
		s.Services[name] = service
	}

	template := record.Document.Spec.Template
	service.ServiceRecord = record
	service.Settled = false
	service.resources = resourcesOf(template.Resources.CPU, template.Resources.Memory)
	service.needs = s.requirements.ofJail(template)
}

// Endpoints returns the replicas of a service that should get new connections.
func (s *State) Endpoints(service *Service) clusterapi.Endpoints {
	port := uint16(service.Document.Spec.Port)
	endpoints := clusterapi.Endpoints{VIP: netip.AddrPortFrom(service.VIP, port)}

	for _, replica := range service.Replicas {
		node := s.Nodes[replica.Node]
		if node == nil || replica.Withdrawn != 0 {
			continue
		}

		// A held node gets no assignments, so any generation that it runs has to do.
		reported := node.Report.Jails[replica.Name()]
		servesWhileHeld := node.Status == clusterapi.Held && reported.Generation != 0 && reported.Status.Ready
		if !servesWhileHeld && !s.Ready(replica) {
			continue
		}

		// A node must not direct traffic outside its own subnet.
		address, err := netip.ParseAddr(reported.Status.Address)
		if err == nil && node.Subnet.Contains(address) {
			endpoints.Replicas = append(endpoints.Replicas, netip.AddrPortFrom(address, port))
		}
	}

	slices.SortFunc(endpoints.Replicas, netip.AddrPort.Compare)

	return endpoints
}

// Propagated reports whether all live nodes use the current endpoints of a service.
func (s *State) Propagated(service *Service) bool {
	published := &service.Published

	return s.Survey.OldestNetwork >= published.Revision && published.Endpoints.Equal(s.Endpoints(service))
}
