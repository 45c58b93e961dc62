package state

import (
	"crypto/sha256"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A Service is a [ServiceRecord] together with its replicas, its earlier revisions and the progress of its update.
type Service struct {
	ServiceRecord

	Replicas  map[int]*Jail    // by index
	Revisions []RevisionRecord // earlier ones, oldest first
	Published Published

	Saved    uint64        // the store's revision when Rollout last changed; 0 if in an earlier term
	Progress time.Duration // when the update last made progress
	SoakEnd  time.Duration // until when the completed update can still be rolled back
	Recheck  time.Duration // when the scheduler must look again, even if nothing changes; 0 means never

	// Settled lets the scheduler skip the service. It is cleared when the service, a replica or a replica's node
	// changes.
	Settled bool

	// Derived from the template.
	resources clusterapi.Resources
	needs     Requirement
	replica   apijail.Service // the document, with the additions of replicaTemplate
}

// RestartVariable is the environment variable that keel rollout restart sets in the replicas of a service. The change
// of its value is what makes an agent restart them.
const RestartVariable = "KEEL_RESTARTED_AT_REVISION"

// Published holds the endpoints of a service as they were last sent to the nodes.
type Published struct {
	Endpoints clusterapi.Endpoints
	Revision  uint64            // the version of the network that introduced Endpoints
	Digest    [sha256.Size]byte // a hash of the service's name and Endpoints
}

// Name returns the name of the service.
func (s *Service) Name() string { return s.Document.Metadata.Name }

// Replica returns a new replica of the current template with the given index. It has no node and is not saved.
func (s *Service) Replica(index int) *Jail {
	return &Jail{
		JailRecord: JailRecord{
			Document: s.replica.Replica(index),
			Image:    s.Image,
			Secrets:  s.Secrets,
			Recreate: true,
			Service:  s.Name(),
			Index:    index,
			Template: s.Template,
		},
		Resources: s.resources,
		Needs:     s.needs,
	}
}

// MonitoredReplica returns a new, unsaved replica of service with the given index. During a
// rollout, the replica gets labels that tell its node's agent to watch it closely for failures.
func (s *State) MonitoredReplica(service *Service, index int) *Jail {
	replica := service.Replica(index)
	if service.Rollout.State == clusterapi.Complete {
		return replica
	}

	labels := map[string]string{clusterapi.MonitorLabel: service.Document.Spec.MinReady().String()}
	maps.Copy(labels, replica.Document.Metadata.Labels)

	isEmpty := func(v apijail.Volume) bool { return !v.ReadOnly && !s.Volumes.HasData(v.Name) }
	if service.Rollout.Good != 0 && !slices.ContainsFunc(replica.Document.Spec.Volumes, isEmpty) {
		labels[clusterapi.UpdateLabel] = "true"
	}

	if good, exists := service.Earlier(service.Rollout.Good); exists && service.targetPort(good.Port) != service.targetPort(service.Port) {
		labels[clusterapi.NewPortLabel] = strconv.Itoa(service.Port)
	}

	replica.Document.Metadata.Labels = labels

	return replica
}

// GoodReplica returns a new, unsaved replica with the given index, built from the last revision of
// service that was rolled out successfully. It returns nil if there is no such revision, or if its
// template is the current one.
func (s *State) GoodReplica(service *Service, index int) *Jail {
	good, exists := service.Earlier(service.LastGood())
	if !exists || good.ID == service.Template {
		return nil
	}

	record := ServiceRecord{Document: service.Document, Restart: good.Restart, Port: good.Port, PassedProbe: good.PassedProbe}
	record.Document.Spec.Template = good.Template.WithBackupsOf(service.Document.Spec.Template)
	record.Document.Spec.Template = s.replicaTemplate(&record)

	replica := service.Replica(index).JailRecord
	replica.Document = record.Document.Replica(index)
	replica.Image = good.Image
	replica.Secrets = good.Secrets
	replica.Template = good.ID

	return s.NewJail(replica)
}

// SaveService stores a new or changed service.
func (s *State) SaveService(record ServiceRecord) {
	s.journal.Put(ServicePrefix+record.Document.Metadata.Name, record)

	name := record.Document.Metadata.Name

	var before ServiceRecord
	if old := s.Services[name]; old != nil {
		before = old.ServiceRecord
	}

	s.indexService(record)

	service := s.Services[name]
	UpdateBackups(s, service)

	if service.Rollout != before.Rollout {
		s.beginPhase(service)
	}

	// Restart the progress deadline, so that the added replicas get the full time to become ready.
	if record.Document.Spec.Replicas > before.Document.Spec.Replicas {
		service.Progress = s.Now
	}
}

// beginPhase resets the tracking of a service's update when the update starts or changes state. It
// restarts the progress deadline, forgets the replicas' earlier crashes, and notifies the nodes
// that may have to pull a new image.
func (s *State) beginPhase(service *Service) {
	service.Progress = s.Now
	service.SoakEnd = 0
	service.Saved = s.journal.Revision()

	for _, replica := range service.Replicas {
		replica.Observed.Crash = ""
		replica.Observed.crashes = 0

		if node := s.Nodes[replica.Node]; node != nil && replica.Image != service.Image {
			node.Changed = s.journal.Revision()
		}
	}
}

// MustPull reports whether the node of a replica has to fetch an image before the replica is replaced.
func (s *Service) MustPull(replica *Jail) bool {
	fromRegistry := s.Image.Local == ""
	updating := s.Rollout.State == clusterapi.Progressing

	return updating && fromRegistry && replica.Image != s.Image
}

// ForgetService deletes the record of a service that has no replicas.
func (s *State) ForgetService(name string) {
	for _, record := range s.Services[name].Revisions {
		s.journal.Delete(revisionKey(record))
	}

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

	template := s.replicaTemplate(&record)
	service.replica = record.Document
	service.replica.Spec.Template = template
	service.ServiceRecord = record
	service.Settled = false
	service.resources = resourcesOf(template.Resources)
	service.needs = s.requirements.ofJail(template)
}

// replicaTemplate returns the spec for a service's replicas. That is the declared template, plus a
// default readiness probe if it has none, and plus [RestartVariable] if keel rollout restart has
// been used.
func (s *State) replicaTemplate(record *ServiceRecord) apijail.Template {
	template := record.Document.Spec.Template
	if template.ReadinessProbe == nil {
		template.ReadinessProbe = s.defaultProbe(record)
	}

	if record.Restart != 0 {
		isMark := func(variable apijail.EnvVar) bool { return variable.Name == RestartVariable }
		mark := apijail.EnvVar{Name: RestartVariable, Value: strconv.Itoa(record.Restart)}
		template.Env = append(slices.DeleteFunc(slices.Clone(template.Env), isMark), mark)
	}

	return template
}
