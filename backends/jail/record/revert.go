package record

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Failure describes an update that has failed.
type Failure struct {
	// Message explains why the update was rolled back to this version, or why this version has failed.
	Message string `json:"message"`

	// Output holds the last lines that the failed version has written. They may contain secrets.
	Output string `json:"output,omitempty"`

	// The remaining fields are only set if a release has stored the failed version. They tell that release to roll back,
	// so a crash of the agent cannot return this jail without the others.

	// Release and Hash identify the failed version. See [Version.Hash].
	Release int    `json:"release,omitempty"`
	Hash    string `json:"hash,omitempty"`

	// Cause is what was wrong with that version.
	Cause string `json:"cause,omitempty"`

	// Restored names the volumes that a trial has restored.
	Restored []string `json:"restored,omitempty"`
}

// TrialInterrupted is the Failure.Cause of a trial that has ended without a verdict on its version.
//
// A reboot may have cut a migration short, so the data is restored, but the version is not rejected. If only the agent
// is killed, the jail stays isolated, and the trial continues with a new timeout.
const TrialInterrupted = "the trial was interrupted, for example by a reboot"

// HasFailure reports whether the record has a [Failure].
func (r Record) HasFailure() bool { return r.Failure.Message != "" }

// WithoutFailure returns a copy of r that no longer reports a failed update.
func (r Record) WithoutFailure() Record {
	r.Failure = Failure{}

	return r
}

// Failing returns the Failure of the version in r, for [Record.Revert].
func (r Record) Failing(cause, message, output string) Failure {
	failure := Failure{Message: message, Output: output}
	if r.Release == 0 {
		return failure
	}

	failure.Release = r.Release
	failure.Hash = r.Hash()
	failure.Cause = cause

	if r.Update.Snapshot != "" {
		failure.Restored = r.TriedVolumes()
	}

	return failure
}

// Revert returns the record that undoes a failed update, as far as its stage allows. In the stage Reverting, the data
// must already be restored.
func (r Record) Revert(failure Failure) Record {
	switch {
	case r.Update.Stage == Reverting:
		return r.afterRestore(failure)

	case r.Next != nil: // only its surge replica has run
		r.Next = nil
		r.Failure = failure

	case r.Update.From == nil:
		r.Update.Stage = Stuck
		r.Failure = failure

	default:
		r.Next = new(r.previous(failure))
		r.Update = Update{Stage: Watching, From: r.Update.From}
	}

	return r
}

// previous returns a new record for the version from before the update.
func (r Record) previous(failure Failure) Record {
	previous := New(*r.Update.From)
	previous.Failure = failure
	previous.HadSecrets = r.HadSecrets || r.Spec.Spec.Sensitive()

	return previous
}

// afterRestore ends a failed trial.
func (r Record) afterRestore(failure Failure) Record {
	if r.Phase == Deleting {
		r.Update = Update{}

		return r
	}

	if r.Update.From == nil {
		if r.Phase.WantsRunning() {
			r = r.In(Failed)
			r.Reason = "there is no earlier version to return to: apply a version that works"
		}

		r.Failure = failure

		return r.WithFirstTrial()
	}

	previous := r.previous(failure)
	previous.Next = r.Next

	if r.triesNewSecrets() {
		previous.FailedSecrets = new(r.Secrets)
	}

	// Keep the metadata of the failed version, because a control plane sends traffic only to the generation that it has
	// assigned.
	if !r.IsStandalone() {
		previous.Spec = new(*previous.Spec)
		previous.Spec.Metadata = r.Spec.Metadata
	}

	if r.Update.NewRoot {
		r.Next = &previous

		return r.Replacing(r.UsedVolumes)
	}

	previous.Instance = r.Instance
	previous.UsedVolumes = r.UsedVolumes

	if r.Phase == Stopped {
		return previous.In(Stopped)
	}

	return previous.In(Restarting)
}

// triesNewSecrets reports whether the version on trial uses the same Secret keys as the previous one, but with different
// values. It is false for a jail whose values do not come from this host's Secrets.
func (r Record) triesNewSecrets() bool {
	references := func(v *Version) []apijail.SecretKeyRef {
		spec := &v.Spec.Spec

		return slices.Concat(spec.SecretKeys(), spec.LoginKeys(), spec.BackupKeys())
	}

	previous := r.Update.From
	sameReferences := slices.Equal(references(&r.Version), references(previous))

	return r.UsesLocalSecrets() && sameReferences && !SameJSON(r.Secrets, previous.Secrets)
}
