package state

import (
	"fmt"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// Awaited returns a message that describes the first unmet dependency of a spec, or "" if all are met. A dependency
// refers to the service with that name or, if there is none, to the jail. Only the latest version of a dependency can
// meet it. For example, an updated application waits until the new version of its migration job has completed.
func (s *State) Awaited(spec *apijail.Spec) string {
	for _, dependency := range spec.DependsOn {
		service := s.Services[dependency.Name]
		jail := s.Jails[dependency.Name]
		condition := strings.ToLower(string(dependency.Awaits()))

		switch {
		case service != nil && dependency.Awaits() == apijail.Completed:
			return fmt.Sprintf("waiting for service %s to be completed, but only a Jail can complete: "+
				"change the condition in dependsOn", dependency.Name)
		case service != nil:
			if !s.anyHasReached(service, dependency.Awaits()) {
				return fmt.Sprintf("waiting for service %s to be %s", dependency.Name, condition)
			}
		case jail == nil:
			return fmt.Sprintf("waiting for %s, which is neither a service nor a jail", dependency.Name)
		case !s.hasReached(jail, dependency.Awaits()):
			return fmt.Sprintf("waiting for jail %s to be %s", dependency.Name, condition)
		}
	}

	return ""
}

func (s *State) anyHasReached(service *Service, condition apijail.Condition) bool {
	for _, replica := range service.Replicas {
		if replica.Template == service.Template && s.hasReached(replica, condition) {
			return true
		}
	}

	return false
}

func (s *State) hasReached(jail *Jail, condition apijail.Condition) bool {
	node := s.Nodes[jail.Node]
	if node == nil || jail.Deleting {
		return false
	}

	reported := node.Report.Jails[jail.Name()]
	if reported.Generation != jail.Generation || reported.Status.Progressing {
		return false
	}

	switch condition {
	case apijail.Completed:
		return reported.Status.HasSucceeded()
	case apijail.Started:
		running := node.Alive() && reported.Status.Running

		return running || reported.Status.HasSucceeded()
	default:
		return s.Ready(jail)
	}
}

// LacksData reports whether a service has an unmet dependency, or another stateful service of its application has no
// ready replica. If the service fails at such a time, for example while its database is down, the failure does not show
// that its version is bad.
func (s *State) LacksData(service *Service) bool {
	application := service.Document.Metadata.Application()

	for name, other := range s.Services {
		isSibling := name != service.Name() && application != "" && other.Document.Metadata.Application() == application
		if isSibling && other.Document.Spec.Template.IsStateful() && len(s.ReadyEndpoints(other)) == 0 {
			return true
		}
	}

	return s.Awaited(&service.Document.Spec.Template) != ""
}
