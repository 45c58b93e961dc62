package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
)

// maxRevisions is the number of earlier revisions that a service keeps.
const maxRevisions = 10

func revisionKey(record RevisionRecord) string {
	return fmt.Sprintf("%s%s/%d", RevisionPrefix, record.Service, record.Rollout.Revision)
}

func (s *State) loadRevisions(records map[string]RevisionRecord) {
	for _, record := range records {
		if service := s.Services[record.Service]; service != nil {
			service.remember(record)
		}
	}
}

func (s *Service) remember(record RevisionRecord) {
	at, exists := s.findRevision(record.Rollout.Revision)
	if exists {
		s.Revisions[at] = record
	} else {
		s.Revisions = slices.Insert(s.Revisions, at, record)
	}
}

func (s *Service) findRevision(number int) (at int, exists bool) {
	return slices.BinarySearchFunc(s.Revisions, number, func(record RevisionRecord, number int) int {
		return cmp.Compare(record.Rollout.Revision, number)
	})
}

// Earlier returns the earlier revision with the given number. It does not find the current revision.
func (s *Service) Earlier(number int) (record RevisionRecord, exists bool) {
	at, exists := s.findRevision(number)
	if !exists {
		return record, false
	}

	return s.Revisions[at], true
}

// Current returns the current revision.
func (s *Service) Current() RevisionRecord {
	return RevisionRecord{
		Service:     s.Name(),
		Template:    s.Document.Spec.Template,
		Image:       s.Image,
		Secrets:     s.Secrets,
		ID:          s.Template,
		Restart:     s.Restart,
		Port:        s.Port,
		Rollout:     s.Rollout,
		PassedProbe: s.PassedProbe,
	}
}

// LastRolloutOf returns the latest rollout of the template with the given ID, or the zero value if the service
// remembers none.
func (s *Service) LastRolloutOf(template uint64) Rollout {
	if template == s.Template {
		return s.Rollout
	}

	for _, record := range slices.Backward(s.Revisions) {
		if record.ID == template {
			return record.Rollout
		}
	}

	return Rollout{}
}

// NextRevision returns a number that the service has not used.
func (s *Service) NextRevision() int {
	latest := s.Rollout.Revision
	if len(s.Revisions) > 0 {
		latest = max(latest, s.Revisions[len(s.Revisions)-1].Rollout.Revision)
	}

	return latest + 1
}

// LastGood returns the number of the latest revision whose rollout completed, or 0.
func (s *Service) LastGood() int {
	if s.Rollout.State == clusterapi.Complete {
		return s.Rollout.Revision
	}

	return s.Rollout.Good
}

// AbandonedRevision returns the number of the revision that replica runs, if the replica is left
// over from an update that never completed. It returns 0 if the replica runs the current version or
// the last successful one. A revision that is no longer in the history is reported as 1.
func (s *Service) AbandonedRevision(replica *Jail) int {
	good, exists := s.Earlier(s.LastGood())

	isGood := exists && replica.Template == good.ID
	if isGood || replica.Template == s.Template {
		return 0
	}

	for _, record := range slices.Backward(s.Revisions) {
		if record.ID == replica.Template {
			return record.Rollout.Revision
		}
	}

	return 1
}

// Archive stores a revision that is about to be replaced. If the service then has too many earlier revisions, Archive
// deletes the oldest, but never the last revision whose rollout completed, which a rollback needs.
func (s *State) Archive(service *Service, record RevisionRecord) {
	s.journal.Put(revisionKey(record), record)
	service.remember(record)

	if len(service.Revisions) <= maxRevisions {
		return
	}

	oldest := slices.IndexFunc(service.Revisions, func(other RevisionRecord) bool {
		return other.Rollout.Revision != service.LastGood()
	})

	s.journal.Delete(revisionKey(service.Revisions[oldest]))
	service.Revisions = slices.Delete(service.Revisions, oldest, oldest+1)
}
