package v1alpha1

import (
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
)

// Mode selects whether the agents correct drift from a NodeConfig, or only report it.
// +kubebuilder:validation:Enum=Enforce;Audit
type Mode string

const (
	// ModeEnforce corrects drift. It is the default.
	ModeEnforce Mode = "Enforce"
	// ModeAudit only reports drift.
	ModeAudit Mode = "Audit"
)

// Disruption says how much an update may disturb the workloads of a node: not at all, by a drain, or by a drain and a
// reboot.
// +kubebuilder:validation:Enum=None;Drain;Reboot
type Disruption string

const (
	// DisruptionNone leaves pods running. It is the default.
	DisruptionNone Disruption = "None"
	// DisruptionDrain cordons and drains a node before its update.
	DisruptionDrain Disruption = "Drain"
	// DisruptionReboot drains a node before its update, and reboots the node if the update changes anything or requests
	// a reboot.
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
	// OnFailureHalt keeps the updated nodes on the new revision. It is the default.
	OnFailureHalt FailurePolicy = "Halt"
	// OnFailureRollback also rolls back the nodes that were updated successfully.
	OnFailureRollback FailurePolicy = "Rollback"
)

// Rollout configures staged updates with automatic rollback.
// +kubebuilder:validation:XValidation:rule="(has(self.minReadySeconds) ? self.minReadySeconds : 30) < (has(self.progressDeadlineSeconds) ? self.progressDeadlineSeconds : 900)",message="minReadySeconds must be less than progressDeadlineSeconds"
type Rollout struct {
	// Paused stops further nodes from starting their update. The waiting nodes keep enforcing their current revision,
	// and report what the new revision would change.
	// +optional
	Paused bool `json:"paused,omitempty"`

	// Disruption is None (the default) to leave pods running, Drain to cordon and drain each node before its update, or
	// Reboot to also reboot the node if the update changes anything or requests a reboot.
	// +optional
	Disruption Disruption `json:"disruption,omitempty"`

	// HealthChecks are shell commands that run on the host during an update, in addition to the built-in checks. Each
	// command must exit with 0 within 10 seconds. A check that already fails before the update is reported and skipped.
	// A command that the host lacks is not skipped, and must pass after the update.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:items:MinLength=1
	// +kubebuilder:validation:items:MaxLength=4096
	HealthChecks []string `json:"healthChecks,omitempty"`

	// SkipChecks disables built-in health checks, such as "image pull". List the checks that the change is expected to
	// break.
	// +optional
	// +listType=atomic
	// +kubebuilder:validation:MaxItems=16
	// +kubebuilder:validation:items:Enum="Node status";"static pods";"control plane";"configuration in effect";"kernel arguments";"IP forwarding";"new pod";"pod ports";"Service";"cluster DNS";"node DNS";"image pull";"Ready pods";"pod logs";"pod exec"
	SkipChecks []string `json:"skipChecks,omitempty"`

	// MinReadySeconds is how long all health checks must pass without a break before a node commits the update.
	// Defaults to 30.
	// +optional
	// +kubebuilder:validation:Minimum=0
	// +kubebuilder:validation:Maximum=86400
	MinReadySeconds *int64 `json:"minReadySeconds,omitempty"`

	// UnhealthySeconds is how long health checks may fail before a node rolls the update back. Defaults to 45.
	// +optional
	// +kubebuilder:validation:Minimum=5
	// +kubebuilder:validation:Maximum=86400
	UnhealthySeconds *int64 `json:"unhealthySeconds,omitempty"`

	// ProgressDeadlineSeconds is how long the drain of one node may take. The same limit then applies again to the
	// node's update. Defaults to 900.
	// +optional
	// +kubebuilder:validation:Minimum=5
	// +kubebuilder:validation:Maximum=86400
	ProgressDeadlineSeconds *int64 `json:"progressDeadlineSeconds,omitempty"`

	// MaxFailed is how many nodes may fail without halting the rollout. Defaults to 0.
	// +optional
	// +kubebuilder:validation:Minimum=0
	// +kubebuilder:validation:Maximum=500
	MaxFailed int64 `json:"maxFailed,omitempty"`

	// OnFailure selects what happens to the nodes that are already updated when the rollout halts. Halt (the default)
	// keeps them on the new revision, and Rollback reverts them.
	// +optional
	OnFailure FailurePolicy `json:"onFailure,omitempty"`

	// Retry is a counter that is part of the revision. Increase it to roll out unchanged content again after a failure.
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

// validate applies the validation rules of the CRD, because no API server checks documents in files.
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
