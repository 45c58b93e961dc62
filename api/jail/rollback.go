package jail

import (
	"cmp"
	"time"

	"github.com/tlspu/keel/api/document"
)

// SoakPeriod is how long a finished update is still rolled back if the new version keeps failing.
const SoakPeriod = 5 * time.Minute

// An AutoRollback returns a jail on a single host to its previous version if an update fails. Unlike an [UpdateTrial],
// it restores no data, and clients reach the new version at once.
type AutoRollback struct {
	MonitorSeconds int            `json:"monitorSeconds,omitempty" yaml:"monitorSeconds,omitempty"`
	TimeoutSeconds int            `json:"timeoutSeconds,omitempty" yaml:"timeoutSeconds,omitempty"`
	HTTPGet        *HTTPGetAction `json:"httpGet,omitempty" yaml:"httpGet,omitempty"`
}

func (AutoRollback) fields() []field {
	return []field{
		{
			Key:         "monitorSeconds",
			Description: "How long the new version must run and pass its probes, which run every second meanwhile.",
			Since:       1,
			Default:     DefaultMinReadySeconds,
			Schema:      integer(0, maxSeconds),
		},
		{
			Key:         "timeoutSeconds",
			Description: "How long the new version has to become ready.",
			Since:       1,
			Default:     DefaultProgressDeadlineSeconds,
			Schema:      integer(0, maxSeconds),
		},
		{
			Key:         "httpGet",
			Description: "The request that a new version without a readiness probe must answer.",
			Since:       1,
		},
	}
}

// Monitor returns MonitorSeconds, or its default.
func (r AutoRollback) Monitor() time.Duration {
	return time.Duration(cmp.Or(r.MonitorSeconds, DefaultMinReadySeconds)) * time.Second
}

// Timeout returns TimeoutSeconds, or its default.
func (r AutoRollback) Timeout() time.Duration {
	return time.Duration(cmp.Or(r.TimeoutSeconds, DefaultProgressDeadlineSeconds)) * time.Second
}

func (sv specValidator) autoRollback(at document.Path, s *Spec) {
	rollback := s.AutoRollback
	if rollback == nil {
		return
	}

	sv.require(s.RecreateOnChange, at, "", "needs recreateOnChange, because the previous version gets a new root")
	sv.require(s.UpdateTrial == nil, at, "", "cannot be combined with updateTrial: remove one")

	sv.seconds(at.Key("monitorSeconds"), rollback.MonitorSeconds)
	sv.seconds(at.Key("timeoutSeconds"), rollback.TimeoutSeconds)

	if rollback.HTTPGet != nil {
		sv.probe(at, &Probe{HTTPGet: rollback.HTTPGet})
	}
}
