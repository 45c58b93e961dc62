package v1alpha1

import (
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
)

// Mode selects whether a NodeConfig changes hosts.
// +kubebuilder:validation:Enum=Enforce;Audit
type Mode string

const (
	// ModeEnforce corrects drift. It is the default.
	ModeEnforce Mode = "Enforce"
	// ModeAudit only reports drift.
	ModeAudit Mode = "Audit"
)

// Disruption says how far an update may disturb the workloads of a node, for example by a drain or a reboot.
// +kubebuilder:validation:Enum=None;Drain;Reboot
type Disruption string

const (
	// DisruptionNone leaves pods running. It is the default.
	DisruptionNone Disruption = "None"
	// DisruptionDrain cordons and drains a node before its update.
	DisruptionDrain Disruption = "Drain"
	// DisruptionReboot drains a node, and reboots it if the update changes anything or asks for that.
	DisruptionReboot Disruption = "Reboot"
)

// Drains reports whether a node is drained before its update.
func (d Disruption) Drains() bool { return d == DisruptionDrain || d == DisruptionReboot }

// Max returns the more disruptive of two values, such as Reboot rather than Drain. In a tie it returns d.
func (d Disruption) Max(other Disruption) Disruption {
	if other.Drains() && d != DisruptionReboot {
		return other
	}

	return d
}

// FailurePolicy selects what happens to updated nodes when a rollout halts.
// +kubebuilder:validation:Enum=Halt;Rollback
type FailurePolicy string

const (
	// OnFailureHalt leaves them on the new revision. It is the default.
	OnFailureHalt FailurePolicy = "Halt"
	// OnFailureRollback rolls them back too.
	OnFailureRollback FailurePolicy = "Rollback"
)

// Rollout configures staged updates with automatic rollback.
// +kubebuilder:validation:XValidation:rule="(has(self.minReadySeconds) ? self.minReadySeconds : 30) < (has(self.progressDeadlineSeconds) ? self.progressDeadlineSeconds : 900)",message="minReadySeconds must be less than progressDeadlineSeconds"
type Rollout struct {
	// Paused stops further nodes from updating. They keep enforcing their current
	// revision, and report what the new one would change.
	// +optional
	Paused bool `json:"paused,omitempty"`

	// Disruption is None (the default), Drain or Reboot.
	// +optional
	Disruption Disruption `json:"disruption,omitempty"`

	// HealthChecks are shell commands that must exit with 0 on the host, within 10 seconds.
	// A check that already fails before the update is reported and skipped.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:items:MinLength=1
	// +kubebuilder:validation:items:MaxLength=4096
	HealthChecks []string `json:"healthChecks,omitempty"`

	// SkipChecks names built-in health checks that the change is meant to fail, such as "image pull".
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:items:Enum="Node status";"static pods";"control plane";"configuration in effect";"kernel arguments";"IP forwarding";"new pod";"pod ports";"Service";"cluster DNS";"node DNS";"image pull";"Ready pods";"pod logs";"pod exec"
	SkipChecks []string `json:"skipChecks,omitempty"`

	// MinReadySeconds is how long all checks must pass before a node commits. Defaults to 30.
	// +optional
	// +kubebuilder:validation:Minimum=0
	// +kubebuilder:validation:Maximum=86400
	MinReadySeconds *int64 `json:"minReadySeconds,omitempty"`

	// UnhealthySeconds is how long checks may fail before a node rolls back. Defaults to 45.
	// +optional
	// +kubebuilder:validation:Minimum=5
	// +kubebuilder:validation:Maximum=86400
	UnhealthySeconds *int64 `json:"unhealthySeconds,omitempty"`

	// ProgressDeadlineSeconds limits the drain of one node, and then its update. Defaults to 900.
	// +optional
	// +kubebuilder:validation:Minimum=5
	// +kubebuilder:validation:Maximum=86400
	ProgressDeadlineSeconds *int64 `json:"progressDeadlineSeconds,omitempty"`

	// MaxFailed is how many nodes may fail without halting the rollout.
	// +optional
	// +kubebuilder:validation:Minimum=0
	// +kubebuilder:validation:Maximum=500
	MaxFailed int64 `json:"maxFailed,omitempty"`

	// OnFailure is Halt (the default), or Rollback to also revert the updated nodes.
	// +optional
	OnFailure FailurePolicy `json:"onFailure,omitempty"`

	// Retry is part of the revision. Increase it to try failed content again.
	// +optional
	// +kubebuilder:validation:Minimum=0
	Retry int64 `json:"retry,omitempty"`
}

// MinReady returns MinReadySeconds or its default.
func (r *Rollout) MinReady() time.Duration { return secondsOr(r.MinReadySeconds, 30) }

// UnhealthyTimeout returns UnhealthySeconds or its default.
func (r *Rollout) UnhealthyTimeout() time.Duration {
	return secondsOr(r.UnhealthySeconds, 45)
}

// ProgressDeadline returns ProgressDeadlineSeconds or its default.
func (r *Rollout) ProgressDeadline() time.Duration {
	return secondsOr(r.ProgressDeadlineSeconds, 900)
}

func secondsOr(value *int64, seconds int64) time.Duration {
	if value != nil {
		seconds = *value
	}
	return time.Duration(seconds) * time.Second
}

// validate repeats the rules of the CRD for documents in files.
func (r *Rollout) validate(ps *document.Problems, at document.Path) {
	const (
		day       = 86400
		maxFailed = 500
		maxChecks = 16
	)

	between := func(field string, value *int64, low, high int64) {
		if value != nil && (*value < low || *value > high) {
			ps.Add(at.Key(field), "must be from %d to %d", low, high)
		}
	}

	between("minReadySeconds", r.MinReadySeconds, 0, day)
	between("unhealthySeconds", r.UnhealthySeconds, 5, day)
	between("progressDeadlineSeconds", r.ProgressDeadlineSeconds, 5, day)
	between("maxFailed", &r.MaxFailed, 0, maxFailed)

	if r.Retry < 0 {
		ps.Add(at.Key("retry"), "must be 0 or more")
	}
	if r.MinReady() >= r.ProgressDeadline() {
		ps.Add(at, "minReadySeconds must be less than progressDeadlineSeconds")
	}

	disruption := r.Disruption
	if disruption != "" && disruption != DisruptionNone && !disruption.Drains() {
		ps.Add(at.Key("disruption"), "must be None, Drain or Reboot")
	}

	policy := r.OnFailure
	if policy != "" && policy != OnFailureHalt && policy != OnFailureRollback {
		ps.Add(at.Key("onFailure"), "must be Halt or Rollback")
	}

	atMost(ps, at.Key("skipChecks"), len(r.SkipChecks), maxChecks)

	for i, check := range r.SkipChecks {
		if !slices.Contains(SkippableChecks(), check) {
			ps.Add(at.Key("skipChecks").Item(i), "must be one of: %s", strings.Join(SkippableChecks(), ", "))
		}
	}

	atMost(ps, at.Key("healthChecks"), len(r.HealthChecks), maxChecks)

	for i, check := range r.HealthChecks {
		if strings.TrimSpace(check) == "" {
			ps.Add(at.Key("healthChecks").Item(i), "must not be empty")
		}
	}
}
