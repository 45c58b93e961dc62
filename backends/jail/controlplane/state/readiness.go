package state

import (
	"reflect"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// defaultProbe returns the readiness probe for a template that declares none: an HTTP request if an Ingress leads to
// the service, and otherwise a connection to its first TCP port. It returns nil if there is no such port. The agent
// runs the image's HEALTHCHECK whether or not there is a default probe.
func (s *State) defaultProbe(record *ServiceRecord) *apijail.Probe {
	request := s.visitorsRequest(&record.Document)
	if request != nil && record.PassedProbe != nil {
		request = record.PassedProbe.Request
	}

	// Serving a page may take longer than accepting a connection, so the HTTP probe gets more time.
	if request != nil {
		return &apijail.Probe{HTTPGet: request, PeriodSeconds: 3, TimeoutSeconds: 5, WithImageHealthcheck: true}
	}

	if port := record.targetPort(record.Port); port != 0 {
		return &apijail.Probe{TCPSocket: &apijail.TCPSocketAction{Port: port}, PeriodSeconds: 2, WithImageHealthcheck: true}
	}

	return nil
}

// PassedProbeOf returns the default readiness probe that was in use when the service's template
// with the given ID was rolled out successfully, or nil if there is none.
func (s *Service) PassedProbeOf(template uint64) *PassedProbe {
	for _, revision := range append(slices.Clip(s.Revisions), s.Current()) {
		if revision.ID == template && revision.PassedProbe != nil {
			return revision.PassedProbe
		}
	}

	return nil
}

// NewPassedProbe returns the readiness probe that the service's up-to-date replicas use, in the
// form that is stored when a rollout completes.
func (s *Service) NewPassedProbe() *PassedProbe {
	for _, index := range SortedKeys(s.Replicas) {
		replica := s.Replicas[index]

		if probe := replica.Document.Spec.ReadinessProbe; probe != nil && replica.Template == s.Template {
			return &PassedProbe{Request: probe.HTTPGet}
		}
	}

	return s.PassedProbe
}

// visitorsRequest returns an HTTP request like those that an Ingress sends to the service, or nil if no Ingress leads
// to the service.
func (s *State) visitorsRequest(service *apijail.Service) *apijail.HTTPGetAction {
	// A renamed service has to pass before its Ingress is changed, so the stored Ingresses do not know it yet.
	if service.Spec.UpdateHTTPGet != nil {
		return service.Spec.UpdateHTTPGet
	}

	for _, name := range SortedKeys(s.Ingresses) {
		spec := &s.Ingresses[name].Document.Spec

		for _, route := range spec.ServiceRoutes() {
			backend := route.Backend
			if backend.Service != service.Metadata.Name || !slices.Contains(service.Spec.TCPPorts(), backend.Port) {
				continue
			}

			return spec.Request(route)
		}
	}

	return nil
}

// refreshBackends recomputes the default probe of the services behind an Ingress. Only future replicas get the new
// probe, because changing the probe of the running replicas would make them all unready at once.
func (s *State) refreshBackends(ingress *Ingress) {
	for _, route := range ingress.Document.Spec.ServiceRoutes() {
		if service := s.Services[route.Backend.Service]; service != nil {
			s.indexService(service.ServiceRecord)
		}
	}
}

// ProbeNewBackends gives the replicas behind ingress the HTTP readiness probe that the backends of
// an Ingress get by default. It only changes services that are still in their first rollout, whose
// replicas may have been created just before the Ingress existed.
func (s *State) ProbeNewBackends(ingress *apijail.Ingress) {
	for _, route := range ingress.Spec.ServiceRoutes() {
		service := s.Services[route.Backend.Service]
		if service.LastGood() != 0 {
			continue
		}

		probe := service.replica.Spec.Template.ReadinessProbe

		for _, index := range SortedKeys(service.Replicas) {
			next := service.Replicas[index].Next()
			if next.Template == service.Template && !reflect.DeepEqual(next.Document.Spec.ReadinessProbe, probe) {
				next.Document.Spec.ReadinessProbe = probe
				s.SaveJail(next)
			}
		}
	}
}
