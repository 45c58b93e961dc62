package state

import (
	"iter"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// SurgeIndex returns the index for the additional replica that a rolling update starts before it
// stops an old one. A service with N replicas has the indexes 0 to N, of which this one is spare.
// The spare index changes as replicas are replaced: a service with one replica alternates between
// web-0 and web-1.
func (s *Service) SurgeIndex() int {
	declared := s.Document.Spec.Replicas

	// Replicas with their own volumes must keep their indexes, because the index is part of the volumes' names.
	if s.Surge == nil || hasOwnData(&s.Document.Spec.Template) {
		return declared
	}

	return min(*s.Surge, declared)
}

// Declares reports whether an index belongs to one of the replicas that spec.replicas asks for. That is false for the
// additional replica of an update, and for a replica that is left over after scaling down.
func (s *Service) Declares(index int) bool {
	return index <= s.Document.Spec.Replicas && index != s.SurgeIndex()
}

// Indexes yields the indexes of the declared replicas in ascending order, and then, if withExtra is set, the index of
// the additional replica that an update starts.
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

// MayOverlap reports whether a replica with the given old spec may run at the same time as its successor, which has the
// current template. If both write to a volume, only the operator can know whether that is safe, so the service must
// then set updateOrder to StartFirst.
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

// Surges reports whether an update starts an extra replica before it replaces a replica with the given old spec.
func (s *Service) Surges(old *apijail.Spec) bool {
	return s.MayOverlap(old) && !hasOwnData(&s.Document.Spec.Template)
}

// hasOwnData reports whether each replica of the spec has a volume of its own.
func hasOwnData(spec *apijail.Spec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v apijail.Volume) bool { return !v.Shared && !isOnEveryNode(v) })
}

// isOnEveryNode reports whether a volume is a read-only host path that any node can provide, such as /etc/localtime.
func isOnEveryNode(v apijail.Volume) bool {
	return v.ReadOnly && !v.IsManaged() && !v.Shared && v.Group == ""
}

// HasData reports whether the jail has a volume whose content depends on the node on which the jail runs.
func (j *Jail) HasData() bool {
	return slices.ContainsFunc(j.Document.Spec.Volumes, func(v apijail.Volume) bool { return !isOnEveryNode(v) })
}
