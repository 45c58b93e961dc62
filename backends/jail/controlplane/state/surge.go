package state

import (
	"iter"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// SurgeIndex returns the index at which an update starts an extra replica. A service with N replicas has all the other
// indexes from 0 to N. Once the extra replica has proved itself, it stays, and that of an old one becomes the
// SurgeIndex. So no new version is started twice.
func (s *Service) SurgeIndex() int {
	declared := s.Document.Spec.Replicas

	// The index is part of the names of a replica's own volumes.
	if s.Surge == nil || hasOwnData(&s.Document.Spec.Template) {
		return declared
	}

	return min(*s.Surge, declared)
}

// Declares reports whether an index is that of a declared replica.
func (s *Service) Declares(index int) bool {
	return index <= s.Document.Spec.Replicas && index != s.SurgeIndex()
}

// Indexes yields those of the declared replicas in order, and then the SurgeIndex if withExtra is set.
func (s *Service) Indexes(withExtra bool) iter.Seq[int] {
	surge := s.SurgeIndex()

	return func(yield func(int) bool) {
		for index := range s.Document.Spec.Replicas + 1 {
			if index != surge && !yield(index) {
				return
			}
		}

		if withExtra {
			yield(surge)
		}
	}
}

// MayOverlap reports whether a replica with a spec may run beside its successor, which has the current template. If
// both write to a volume, only the operator can know that.
func (s *Service) MayOverlap(old *apijail.Spec) bool {
	spec := &s.Document.Spec

	switch {
	case spec.UpdateOrder == apijail.StopFirst, hasOwnData(old):
		return false
	case spec.UpdateOrder == apijail.StartFirst:
		return true
	default:
		return !old.IsStateful() || !spec.Template.IsStateful()
	}
}

// Surges reports whether an extra replica starts before one with a spec is replaced.
func (s *Service) Surges(old *apijail.Spec) bool {
	return s.MayOverlap(old) && !hasOwnData(&s.Document.Spec.Template)
}

// hasOwnData reports whether each replica has a volume for itself.
func hasOwnData(spec *apijail.Spec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v apijail.Volume) bool { return !v.Shared && !isOnEveryNode(v) })
}

// isOnEveryNode reports whether a volume only shows a file of whichever host, such as /etc/localtime.
func isOnEveryNode(v apijail.Volume) bool {
	return v.ReadOnly && !v.IsManaged() && !v.Shared && v.Group == ""
}

// HasData reports whether it matters for the volumes of a jail on which node it runs.
func (j *Jail) HasData() bool {
	return slices.ContainsFunc(j.Document.Spec.Volumes, func(v apijail.Volume) bool { return !isOnEveryNode(v) })
}
