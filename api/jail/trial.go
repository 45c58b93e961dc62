package jail

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/document"
)

// Defaults and limits of an UpdateTrial, in seconds.
const (
	defaultTrialDeadline = 240
	defaultTrialMinReady = 3
	maxTrialSeconds      = 24 * 60 * 60
)

// An UpdateTrial starts a new version of a jail where no client can reach it, after a snapshot of its volumes. If the
// new version does not become ready, the agent restores the snapshot and starts the previous version.
type UpdateTrial struct {
	ProgressDeadlineSeconds int `json:"progressDeadlineSeconds,omitempty" yaml:"progressDeadlineSeconds,omitempty"`
	MinReadySeconds         int `json:"minReadySeconds,omitempty" yaml:"minReadySeconds,omitempty"`
}

func (UpdateTrial) fields() []field {
	return []field{
		{
			Key:         "progressDeadlineSeconds",
			Description: "How long the new version has to become ready, including any migration of its data.",
			Since:       1,
			Default:     defaultTrialDeadline,
			Schema:      integer(0, maxTrialSeconds),
		},
		{
			Key: "minReadySeconds",
			Description: "How long the readiness probe of the new version must succeed without a failure. " +
				"The probe runs every second.",
			Since:   1,
			Default: defaultTrialMinReady,
			Schema:  integer(0, maxTrialSeconds),
		},
	}
}

// ProgressDeadline returns ProgressDeadlineSeconds, or its default.
func (t UpdateTrial) ProgressDeadline() time.Duration {
	return time.Duration(cmp.Or(t.ProgressDeadlineSeconds, defaultTrialDeadline)) * time.Second
}

// MinReady returns MinReadySeconds, or its default.
func (t UpdateTrial) MinReady() time.Duration {
	return time.Duration(cmp.Or(t.MinReadySeconds, defaultTrialMinReady)) * time.Second
}

// updateTrial checks the updateTrial field of s. The first argument is the path of s in the document.
func (sv specValidator) updateTrial(spec document.Path, s *Spec) {
	trial := s.UpdateTrial
	if trial == nil {
		return
	}

	at := spec.Key("updateTrial")

	checkSeconds := func(key string, value int) {
		inRange := value >= 0 && value <= maxTrialSeconds
		sv.require(inRange, at.Key(key), strconv.Itoa(value), fmt.Sprintf("must be from 0 to %d", maxTrialSeconds))
	}

	checkSeconds("progressDeadlineSeconds", trial.ProgressDeadlineSeconds)
	checkSeconds("minReadySeconds", trial.MinReadySeconds)

	hasVolume := slices.ContainsFunc(s.Volumes, Volume.IsSnapshotted)

	sv.require(hasVolume, at, "",
		"needs a volume that a trial can restore: one without hostPath, or one with managed: true, that is not a library")
	sv.require(s.Restart() == Always, at, "", "needs restartPolicy Always")

	if !s.ReadinessProbe.HasAction() {
		// The agent checks that the image has a HEALTHCHECK.
		mayHaveHealthcheck := !IsBaseImage(s.Image) && (s.ImageHealthcheck == nil || *s.ImageHealthcheck)
		sv.require(mayHaveHealthcheck, at, "", "needs a readinessProbe, which decides whether the new version works")

		return
	}

	earliest := time.Duration(s.ReadinessProbe.InitialDelaySeconds) * time.Second
	sv.require(trial.ProgressDeadline() > earliest, at.Key("progressDeadlineSeconds"), "",
		"must be longer than the probe's initialDelaySeconds")
}

// sharedTrial rejects updateTrial for a Service whose replicas can write to a shared volume at the
// same time. That setting restores a replica's volumes after a failed update, which would discard
// what the other replicas have written.
func (sv serviceValidator) sharedTrial(template document.Path, s *ServiceSpec) {
	isShared := func(v Volume) bool { return v.IsSnapshotted() && v.Shared }
	sharesVolume := (s.Replicas > 1 || s.UpdateOrder == StartFirst) && slices.ContainsFunc(s.Template.Volumes, isShared)

	sv.require(s.Template.UpdateTrial == nil || !sharesVolume, template.Key("updateTrial"), "",
		"cannot restore a shared volume, because other replicas write to it during the trial")
}
