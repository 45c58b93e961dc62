package manager

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume"
)

// A Trial is the stored progress of an update with spec.updateTrial. In such an update, Keel takes
// a snapshot of the jail's volumes, tests the new version where no client can reach it, and rolls
// back both the jail and its data if the test fails. See apijail.UpdateTrial.
type Trial struct {
	Stage TrialStage `json:"stage"`

	// Previous is the version to return to. Its image and its address remain reserved. If there is no earlier version,
	// Previous is a placeholder in the phase Failed. See isFirst.
	Previous *Record `json:"previous"`

	// NewRoot is set if the update has replaced the root file system.
	NewRoot bool `json:"newRoot,omitempty"`

	// Snapshot names the snapshot that holds the data of the previous version. It is empty until the snapshot is
	// complete.
	Snapshot string `json:"snapshot,omitempty"`

	// Began is when the snapshot was completed and the probing began.
	Began time.Time `json:"began,omitzero"`

	// Failure is why the update is being rolled back.
	Failure string `json:"failure,omitempty"`
}

// A TrialStage says how far a [Trial] has progressed. Like a [Phase], the stage is stored before the agent acts on it,
// so the next agent can continue after a crash.
type TrialStage string

// The stages of an update with spec.updateTrial. The update begins in Preparing, and ends after
// Admitting (success) or Reverting (failure).
const (
	// Preparing means that the new version has not run yet. The snapshot is taken once the old version has stopped.
	Preparing TrialStage = "Preparing"

	// Probing means that the new version may change the data, and that only its probe can reach it.
	Probing TrialStage = "Probing"

	// Admitting means that the new version has passed, and may already have received traffic. The trial can no longer
	// be rolled back.
	Admitting TrialStage = "Admitting"

	// Reverting means that the new version has failed. No version runs until the snapshot, if there is one, is
	// restored.
	Reverting TrialStage = "Reverting"
)

// is reports whether the trial is in the given stage. The trial may be nil.
func (t *Trial) is(stage TrialStage) bool { return t != nil && t.Stage == stage }

// isUnderWay reports whether the test of an update has gone beyond its preparation, so that the new
// version may already have changed the data. The jail accepts no other spec until the test ends. t
// may be nil.
func (t *Trial) isUnderWay() bool { return t != nil && t.Stage != Preparing }

// isFirst reports whether t tests a newly created jail on the volumes that a deleted jail left
// behind, and not an update. There is no earlier jail to roll back to, so a failure restores the
// data and leaves the jail stopped. t may be nil.
func (t *Trial) isFirst() bool { return t != nil && t.Previous.Phase == Failed }

func (t *Trial) validate(name string) error {
	switch {
	case t == nil:
		return nil
	case !slices.Contains([]TrialStage{Preparing, Probing, Admitting, Reverting}, t.Stage):
		return fmt.Errorf("the jail's update has the unknown stage %q", t.Stage)
	case t.Previous == nil:
		return errors.New("the jail is being updated, but lacks its previous version")
	}

	return t.Previous.validate(name)
}

// withTrial returns a copy of r in which change has edited r.Trial. The original Trial is not
// modified.
func (r Record) withTrial(change func(*Trial)) Record {
	r.Trial = new(*r.Trial)
	change(r.Trial)

	return r
}

// withPrevious returns the record, the version that is waiting to replace it, and the version that a failed
// spec.updateTrial would return to, as far as these exist.
func (r Record) withPrevious() []Record {
	if r.Trial == nil {
		return r.withNext()
	}

	return append(r.withNext(), *r.Trial.Previous)
}

// asksForTrial reports whether an update from old to r should be tested in isolation, with a
// snapshot of the volumes to roll back to. That requires spec.updateTrial in r, and an old jail
// that has the restart policy Always and has used its volumes. It does not check whether the update
// restarts the jail at all.
func (r Record) asksForTrial(old Record) bool {
	isService := old.Spec.Spec.Restart() == apijail.Always

	return r.Spec.Spec.UpdateTrial != nil && isService && len(old.UsedVolumes) > 0
}

// trialAfter returns the initial state for testing the update from old to r (spec.updateTrial). It
// returns nil if no test is needed, for example because the jail is not restarted. newRoot says
// whether the update replaces the jail's root file system.
func (r Record) trialAfter(old Record, newRoot bool) *Trial {
	switch {
	case !r.asksForTrial(old), old.Trial.is(Reverting):
		return nil

	case old.Trial.is(Preparing): // old has never run, so keep the version before it as Previous
		return &Trial{Stage: Preparing, Previous: old.Trial.Previous, NewRoot: newRoot || old.Trial.NewRoot}

	case !newRoot && !apijail.NeedsRestart(old.workload().EffectiveSpec(), r.workload().EffectiveSpec()):
		return nil
	}

	return &Trial{Stage: Preparing, Previous: old.asPrevious(), NewRoot: newRoot}
}

// withFirstTrial returns a copy of r, a new jail, that protects the existing volumes in
// r.UsedVolumes. A snapshot of them is taken before the jail first starts. If the jail then fails,
// the data is restored and the jail stays stopped.
func withFirstTrial(r Record) Record {
	none := r.in(Failed)
	none.Trial = nil
	none.Next = nil

	r.Trial = &Trial{Stage: Preparing, Previous: &none}

	return r
}

// triedVolumes returns the names of the volumes to snapshot before a jail's update is tested, and to restore if the
// test fails. A volume that the previous version did not have contains nothing to restore.
func triedVolumes(r Record) []string {
	earlier := r.Trial.Previous.managedVolumes()
	if r.Trial.isFirst() {
		earlier = r.Trial.Previous.UsedVolumes
	}

	return slices.DeleteFunc(r.snapshotVolumes(), func(name string) bool { return !slices.Contains(earlier, name) })
}

// trialTimes returns how long the new version in a trial has to become ready, and how long it must then stay ready. The
// trial of an unattended release has no spec.updateTrial, and uses the times of spec.update.
func (r Record) trialTimes() (deadline, minReady time.Duration) {
	if trial := r.Spec.Spec.UpdateTrial; trial != nil {
		return trial.ProgressDeadline(), trial.MinReady()
	}

	return r.updateTimes()
}

// reachesIsolated reports whether a network probe can reach a jail during its trial.
func (o *Options) reachesIsolated() bool { return o.Driver.Quarantine.Dialer(driver.Link{}) != nil }

// lastProven returns the last version that is known to have worked with the jail's volumes. It returns nil if there is
// no such version, or if the jail has no spec.updateTrial.
func lastProven(r Record) *Record {
	switch {
	case r.Spec.Spec.UpdateTrial == nil:
		return nil
	case r.Trial == nil, r.Trial.is(Admitting):
		return &r
	case r.Trial.isFirst():
		return nil
	default:
		return r.Trial.Previous
	}
}

// deleting returns a copy of r in the phase Deleting. If an update is still being tested
// (spec.updateTrial), the test is marked as failed, so that the volumes are restored from their
// snapshot before the jail is deleted.
func deleting(r Record) Record {
	r.Next = nil

	isUnproven := r.Trial.is(Probing) || r.Trial.is(Reverting)
	if !isUnproven || r.Phase == Replacing {
		r.Trial = nil

		return r.in(Deleting)
	}

	return r.in(Deleting).withTrial(func(trial *Trial) {
		trial.Stage = Reverting
		trial.Failure = cmp.Or(trial.Failure, "the jail was deleted during the trial")
	})
}

// revertsForDeletion reports whether data has to be restored before the jail is deleted.
func revertsForDeletion(r Record) bool { return r.Phase == Deleting && r.Trial != nil }

// afterRestore returns the jail state to store after an update has failed its test and the volumes
// have been restored. Normally that returns the jail to its previous definition, with message as
// the reason that the status shows.
func afterRestore(r Record, message string) Record {
	if r.Phase == Deleting {
		r.Trial = nil

		return r
	}

	if !r.Trial.isFirst() {
		return reverted(r, message)
	}

	if r.Phase.wantsRunning() {
		r = r.in(Failed)
		r.Reason = "there is no earlier version to return to: apply a version that works"
	}

	r.FailedUpdate = message

	return withFirstTrial(r)
}

// reverted returns the record that takes the jail back to its previous version. The data must already be restored.
func reverted(r Record, message string) Record {
	previous := *r.Trial.Previous
	previous.FailedUpdate = message
	previous.Next = r.Next
	previous.HadSecrets = r.HadSecrets || r.Spec.Spec.Sensitive()

	if r.triesNewSecrets() {
		previous.FailedSecrets = new(r.Secrets)
	}

	// Keep the metadata of the failed version, because a control plane sends traffic only to the generation that it has
	// assigned.
	if !r.isStandalone() {
		document := *previous.Spec
		document.Metadata = r.Spec.Metadata
		previous.Spec = &document
	}

	if r.Trial.NewRoot {
		r.Next = &previous

		return r.replacing(r.UsedVolumes)
	}

	previous.Instance = r.Instance
	previous.UsedVolumes = r.UsedVolumes

	if r.Phase == Stopped {
		return previous.in(Stopped)
	}

	return previous.in(Restarting)
}

// hasTried reports whether the control plane has assigned a spec that this jail has already tried and rolled back. An
// agent receives that assignment again each time it starts, and must not repeat the update.
func (r Record) hasTried(j *apijail.Jail) bool {
	generation := j.Metadata.Labels[clusterapi.GenerationLabel]
	isAssigned := r.owner() == jailapi.ClusterOwner && generation == r.Spec.Metadata.Labels[clusterapi.GenerationLabel]

	return isAssigned && (r.FailedUpdate != "" || r.Trial.is(Reverting))
}

// checkTrial returns an error if wanted sets spec.updateTrial, but the update cannot be tested
// safely. Either the readiness probe could not reach the isolated jail on this system, or the
// update changes which volumes are mounted where, which cannot be rolled back.
func (a *admission) checkTrial(old, wanted Record) error {
	spec := &wanted.Spec.Spec
	if spec.UpdateTrial == nil {
		return nil
	}

	probe := wanted.workload().ReadinessProbe()
	if probe == nil {
		return jailapi.Invalid.Errorf("spec.updateTrial: image %s has no HEALTHCHECK, which would decide whether the new "+
			"version works: declare a readinessProbe (in a Compose file, a healthcheck)", spec.Image)
	}

	if probe.Exec == nil && !a.options.reachesIsolated() {
		return jailapi.Invalid.Errorf("spec.updateTrial: a jail has no network during a trial on %s: use an exec readinessProbe",
			a.options.Driver.OS)
	}

	sameMount := func(a, b apijail.Volume) bool {
		return a.Name == b.Name && a.MountPath == b.MountPath && a.HostPath == b.HostPath && (a.Managed == b.Managed || b.Library)
	}

	isTrial := old.Spec != nil && wanted.asksForTrial(old)
	if isTrial && !slices.EqualFunc(old.Spec.Spec.Volumes, spec.Volumes, sameMount) {
		return jailapi.Invalid.Errorf("spec.updateTrial: a change of the volumes cannot be rolled back: " +
			"change the volumes in a separate update, without updateTrial")
	}

	return nil
}

// planFirstTrial gives a new jail with spec.updateTrial a trial if its volumes already exist, because the new version
// may not understand the old data. The trial is skipped if the same version used those volumes last. In a cluster, it
// is also skipped if the last version is unknown, because such volumes have moved here with the jail.
func (a *admission) planFirstTrial(l *listing, wanted Record) (Record, error) {
	if wanted.Spec.Spec.UpdateTrial == nil {
		return wanted, nil
	}

	existing := a.options.existingVolumes(wanted, l.datasets.value)

	for _, name := range existing {
		version, err := volume.LastVersion(a.options.Store.files, name)
		if err != nil {
			return wanted, err
		}

		hasMoved := version == "" && !wanted.isStandalone()
		if version != wanted.workload().Version() && !hasMoved && slices.Contains(wanted.snapshotVolumes(), name) {
			wanted.UsedVolumes = existing

			return withFirstTrial(wanted), nil
		}
	}

	return wanted, l.datasets.err
}

// checkVolumesUnshared rejects a volume that two jails declare, if either jail has spec.updateTrial. A failed trial
// would restore the volume, and so discard what the other jail has written.
func checkVolumesUnshared(wanted, other Record) error {
	if wanted.Spec.Spec.UpdateTrial == nil && other.Spec.Spec.UpdateTrial == nil {
		return nil
	}

	for _, volume := range wanted.managedVolumes() {
		isRestored := slices.Contains(wanted.snapshotVolumes(), volume) || slices.Contains(other.snapshotVolumes(), volume)

		if isRestored && slices.Contains(other.managedVolumes(), volume) {
			return driver.ErrExists.Withf("spec.volumes: jail %s uses volume %s too, and an updateTrial could roll back "+
				"what the other jail writes: declare another volume, or remove the updateTrial", other.name(), volume)
		}
	}

	return nil
}
