package record

import (
	"errors"
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Stage says how far a new version has got in proving itself. Like a [Phase], the stage is stored before the agent
// acts on it, so the next agent can continue after a crash.
type Stage string

// The stages of an update. With spec.update, the new version is watched while it serves. With spec.updateTrial, or if an
// unattended release asks for it, the new version gets a trial: it is tested where no client can reach it, after a
// snapshot of its volumes.
const (
	// Trusted means that no update is in progress.
	Trusted Stage = ""

	// Surging means that a surge replica tries the version, while the jail keeps its old one. Only Record.Next has this
	// stage.
	Surging Stage = "Surging"

	// Watching means that the version has neither passed nor failed. A single failure makes the update fail.
	Watching Stage = "Watching"

	// Soaking means that the version has worked for its minReadySeconds. It still fails if it crashes twice, or
	// becomes unhealthy.
	Soaking Stage = "Soaking"

	// Stuck means that the version has failed, and stays in place, because the jail has data or no earlier version that
	// worked.
	Stuck Stage = "Stuck"

	// Preparing begins a trial. The new version has not run yet. The snapshot is taken once the old one has stopped.
	Preparing Stage = "Preparing"

	// Probing means that the version on trial may change the data, and that only its probe can reach it.
	Probing Stage = "Probing"

	// Admitting means that the version has passed its trial, and may already have received traffic. The data can no
	// longer be restored.
	Admitting Stage = "Admitting"

	// Reverting means that the version has failed its trial. No version runs until the snapshot, if there is one, is
	// restored.
	Reverting Stage = "Reverting"
)

// successors is the table of the stages of one jail. It returns those that may follow s, or nil for an unknown stage.
// The manager judges the jail by this table. Package release judges all jails of an application together, and has a
// table of its own. A restart of the agent changes no stage.
//
// An update begins in one of two ways:
//
//   - A version that needs a new root, as do another image and most changes to a Compose service, waits in
//     Record.Next: in Surging if an Ingress sends the jail visitors and a second replica can run beside it, in Trusted if
//     nothing would follow from its failure, and otherwise in Watching. It then replaces the jail, and brings its stage
//     along. If the version asks for a trial, that stage is Preparing.
//   - Any other change is made in place, and has a stage only if it gets a trial.
//
// A version fails if it crashes, becomes unhealthy or misses its deadline. [Record.Revert] then stores a [Failure], and
// returns the jail to Update.From, the last version that worked. Outside a trial, a jail with data has no From, because
// the old code could meet migrated data; see [DataPreventsRollback].
func (s Stage) successors() []Stage {
	switch s {
	case Trusted:
		return []Stage{
			Preparing, // a change in place gets a trial
		}

	// If the surge replica fails, Record.Next is dropped. The old version has served throughout, and stays.
	case Surging:
		return []Stage{
			Watching, // the surge replica has passed, or is not needed
		}

	// If the version fails and there is a From, the stage remains until From has replaced the jail, as Trusted.
	case Watching:
		return []Stage{
			Soaking,   // the version has passed
			Stuck,     // the version has failed, and there is no From
			Trusted,   // a job has exited with 0, or a new spec needs no watching
			Preparing, // as from Trusted
		}

	case Soaking:
		return []Stage{
			Trusted,  // the soak period is over, or as from Watching
			Watching, // the version has failed, and From is about to replace it
			Stuck,    // the version has failed, and there is no From, as after every trial
			Preparing,
		}

	case Stuck:
		return []Stage{
			Watching, // an operator's rollback has the version observed again
			Trusted,  // a new spec needs no watching
			Preparing,
		}

	case Preparing:
		return []Stage{
			Probing,   // the snapshot is complete
			Reverting, // no snapshot could be taken
			Watching,  // a new spec with spec.update needs no trial
			Trusted,   // another spec needs no trial, or keel delete
		}

	case Probing:
		return []Stage{
			Admitting, // the version has passed
			Reverting, // the version has failed, its run was ended by a stop or a reboot, or keel delete
		}

	case Admitting:
		return []Stage{
			Soaking, // traffic reaches the jail, which has spec.update
			Trusted, // the same without spec.update, or keel delete
		}

	case Reverting:
		return []Stage{
			Trusted,   // the data is restored, and From runs again, or keel delete
			Preparing, // the data is restored, and there is no From: the next start is another trial
		}

	default:
		return nil
	}
}

func (s Stage) canBecome(next Stage) bool { return next == s || slices.Contains(s.successors(), next) }

// An Update is the stored progress of a version that is not trusted yet.
type Update struct {
	Stage Stage `json:"stage"`

	// From is the last version that worked. It is nil if there is none, or if the jail's data forbids going back.
	From *Version `json:"from,omitempty"`

	// Since is when Probing or Soaking began.
	Since time.Time `json:"since,omitzero"`

	// Proven is set if a surge replica of this version has passed. The jail itself then only has to become ready.
	Proven bool `json:"proven,omitempty"`

	// FirstStart is set for a watched jail that has no earlier version.
	FirstStart bool `json:"firstStart,omitempty"`

	// MayMigrate is set for a new image in an application with data. See apijail.MigrationTime.
	MayMigrate bool `json:"mayMigrate,omitempty"`

	// The remaining fields belong to a trial.

	// Volumes names the volumes that may contain data from before the trial.
	Volumes []string `json:"volumes,omitempty"`

	// Snapshot names the snapshot of that data. It is empty until the snapshot is complete.
	Snapshot string `json:"snapshot,omitempty"`

	// NewRoot is set if the update has replaced the root file system.
	NewRoot bool `json:"newRoot,omitempty"`

	// Cause is why the stage is Reverting.
	Cause string `json:"cause,omitempty"`
}

// IsWatched reports whether the version has neither passed nor failed, outside a trial.
func (u Update) IsWatched() bool { return u.Stage == Surging || u.Stage == Watching }

// IsTrial reports whether the update is in one of the four stages of a trial.
func (u Update) IsTrial() bool { return u.Stage == Preparing || u.IsTrialUnderWay() }

// IsTrialUnderWay reports whether a trial has gone beyond its preparation, so that the new version may already have
// changed the data. The jail accepts no other spec until the trial ends.
func (u Update) IsTrialUnderWay() bool {
	return u.Stage == Probing || u.Stage == Admitting || u.Stage == Reverting
}

// IsFirstTrial reports whether a trial tests a new jail on the volumes that a deleted jail has left behind. A failure
// then restores the data, and leaves the jail stopped.
func (u Update) IsFirstTrial() bool { return u.IsTrial() && u.From == nil }

// Fallback returns the version that a failure outside a trial would return to, or nil.
func (u Update) Fallback() *Version {
	if u.IsTrial() {
		return nil
	}

	return u.From
}

// MigrationTime returns how long the version may run before it first passes its health check, if that time is longer
// than usual because it may be migrating data. Otherwise it returns 0.
func (r Record) MigrationTime() time.Duration {
	trial := r.Spec.Spec.UpdateTrial
	hasOwnDeadline := trial != nil && trial.ProgressDeadlineSeconds > 0
	isUndecided := r.Update.Stage == Watching || r.Update.Stage == Probing

	if !r.Update.MayMigrate || !isUndecided || hasOwnDeadline {
		return 0
	}

	deadline, _ := r.UpdateTimes()

	return max(deadline, apijail.MigrationTime)
}

// Passed returns the record of a version that has just passed its watch, or that is admitted after its trial.
func (r Record) Passed(now time.Time) Record {
	if r.Update.IsFirstTrial() {
		r.Failure = Failure{} // it was about an earlier start
	}

	// A trial is stricter than a watch, so only the soak period remains. The data has moved on, and From cannot return.
	if r.Update.IsTrial() {
		r.Update = Update{}
	}

	if r.Spec.Spec.Update != nil {
		r.Update.Stage = Soaking
		r.Update.Since = now
	}

	return r
}

func (r Record) validateUpdate() error {
	u := r.Update

	switch {
	case u.Stage.successors() == nil:
		return fmt.Errorf("the jail's update has the unknown stage %q", u.Stage)
	case u.Stage == Probing && r.Spec.Spec.UpdateTrial == nil && r.Release == 0:
		return errors.New("the jail is on trial, but its spec has no updateTrial")
	case u.Stage != Trusted && !u.IsTrial() && r.Spec.Spec.Update == nil:
		return errors.New("the jail is being updated, but its spec has no update")
	case u.From != nil:
		return u.From.Validate(r.Name())
	default:
		return nil
	}
}
