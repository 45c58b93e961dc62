package compose

import (
	"cmp"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	apijail "github.com/tlspu/keel/api/jail"
)

// updateConfig returns the key deploy.update_config, or its zero value.
func (s *service) updateConfig() types.UpdateConfig {
	if s.config.Deploy == nil || s.config.Deploy.UpdateConfig == nil {
		return types.UpdateConfig{}
	}

	return *s.config.Deploy.UpdateConfig
}

// convertUpdate gives a jail on a single host its automatic rollback. It must follow the conversion of the volumes.
func (s *service) convertUpdate() {
	config := s.updateConfig()
	key := s.key("deploy.update_config")

	s.checkUpdateConfig(key, config)

	request := s.visitorsRequest()
	isAsked := config.FailureAction == "rollback"
	isDefault := config.FailureAction == "" && request != nil
	isJob := s.mustComplete(s.config.Name) || (request == nil && slices.Contains([]string{"no", "none"}, restartOf(s.config)))
	startsFirst := s.isService(s.config) && config.Order == "start-first"

	switch {
	case s.spec.UpdateTrial != nil, isJob, !isAsked && !isDefault:
	case isAsked && s.spec.IsStateful() && !startsFirst:
		s.warn(key+".failure_action", "is left out, because the service has a writable volume: use x-keel.updateTrial")
	case !s.cluster:
		s.spec.AutoRollback = &apijail.AutoRollback{
			MonitorSeconds: seconds(&config.Monitor, 0),
			TimeoutSeconds: s.deadlineSeconds(),
			HTTPGet:        request,
		}
	}
}

func (s *service) checkUpdateConfig(key string, config types.UpdateConfig) {
	switch config.FailureAction {
	case "", "rollback":
	case "pause", "continue":
		if s.cluster {
			s.warn(key+".failure_action", "is left out: a cluster rolls a failed update back where it can")
		}
	default:
		s.fail(key+".failure_action", "must be rollback, pause or continue")
	}

	if config.Order == "start-first" && !s.cluster {
		s.warn(key+".order", "is left out: for updates without a pause, run keel cluster init --single-server")
	}

	isPaced := config.Delay != 0 || config.MaxFailureRatio != 0 || (config.Parallelism != nil && *config.Parallelism != 1)
	if isPaced && s.config.GetScale() > 1 {
		s.warn(key, "parallelism, delay and max_failure_ratio are left out: a cluster replaces one replica at a time")
	}
}

// setRollingUpdate is convertUpdate for a Service.
func (s *service) setRollingUpdate(spec *apijail.ServiceSpec) {
	config := s.updateConfig()
	orders := map[string]string{"start-first": apijail.StartFirst, "stop-first": apijail.StopFirst}

	spec.UpdateStrategy = apijail.RollingUpdate
	spec.UpdateOrder = orders[config.Order]
	spec.ProgressDeadlineSeconds = s.deadlineSeconds()

	// A Service without ports has no virtual IP, and clients such as nginx look its name up only once. A replica keeps
	// its address only if it is replaced in place, as on a host.
	if config.Order == "" && len(spec.Ports) == 0 {
		spec.UpdateOrder = apijail.StopFirst
	}

	if config.Monitor != 0 {
		spec.MinReadySeconds = new(seconds(&config.Monitor, 0))
	}
}

// deadlineSeconds returns how long Compose would wait for the service to become healthy, or 0 if the default deadline
// of an update covers that.
func (s *service) deadlineSeconds() int {
	probe := cmp.Or(s.spec.ReadinessProbe, &apijail.Probe{})
	attempts := cmp.Or(probe.FailureThreshold, defaultRetries)

	startup := probe.StartPeriodSeconds + attempts*cmp.Or(probe.PeriodSeconds, defaultInterval)
	if startup <= apijail.DefaultProgressDeadlineSeconds {
		return 0
	}

	return min(startup, maxSeconds)
}

// visitorsRequest returns one that an Ingress would send to the service, or nil.
func (s *service) visitorsRequest() *apijail.HTTPGetAction {
	for _, ingress := range s.ingresses() {
		for _, route := range ingress.Routes() {
			if route.Backend.Service == s.config.Name {
				return ingress.Request(route)
			}
		}
	}

	return nil
}
