package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// answerLifetime is the time after which a repository is asked again, or a failed load is repeated.
const answerLifetime = 30 * time.Second

// ErrPreparing is wrapped by a refusal of the Admission that will end by itself.
var ErrPreparing = jailapi.NewError(jailapi.Conflict, "the volume is being prepared")

// A Use describes a volume that a jail is about to mount: its name, its backup settings, and whether the jail has used
// it before.
type Use struct {
	DeclaredBackup // only Volume and Jail are set if it has none

	Owner   jailapi.Owner // of the jail
	HadData bool          // the jail has used it before
}

// CheckNotLost fails if the jail has used the volume before, and the volume no longer exists.
func (u Use) CheckNotLost(exists bool) error {
	if !exists && u.HadData && u.HostPath == "" {
		return errMissing(u.Volume)
	}

	return nil
}

// Admission decides whether a jail may start on a volume, and creates new volumes. For example, it refuses to create an
// empty volume in place of one that had data and is missing. Only a new volume depends on its repository.
type Admission struct {
	store   *store
	guard   *Guard
	backups *Backups
}

// Admit returns why a jail must not start on an existing volume.
func (a *Admission) Admit(ctx context.Context, use Use) error {
	if err := a.checkOwner(ctx, use); err != nil {
		return err
	}

	a.backups.backgroundJobs.chosen.Delete(use.Volume)

	current, err := a.store.identify(ctx, use.Volume)
	if err == nil {
		err = current.CheckCurrent(use.Volume)
	}

	if err == nil && use.IsSet() && current.Unasked && !use.HadData {
		err = a.ask(use.DeclaredBackup, "")
	}

	if err != nil {
		return err
	}

	if use.IsSet() && !current.Plan.IsSet() {
		a.store.savePlan(ctx, use.Volume, use.Plan)
	}

	if current.Pending || current.Unloaded == "" {
		return checkComplete(use.Volume, current)
	}

	if !use.IsSet() {
		return ErrPreparing.Withf("volume %s gets backup %s when a jail starts that declares its backup", use.Volume, current.Unloaded)
	}

	activity := fmt.Sprintf("restoring backup %s of volume %s", current.Unloaded, use.Volume)
	load := func(ctx context.Context) error { return a.backups.load(ctx, use.DeclaredBackup, current.Unloaded) }

	return cmp.Or(a.backups.backgroundJobs.result(use.DeclaredBackup, activity, load), ErrPreparing.Withf("%s", activity))
}

// checkOwner repeats the check that a jail has passed when it was applied. That check is skipped if the host does not
// respond, and two jails that are applied at the same moment can both pass it.
func (a *Admission) checkOwner(ctx context.Context, use Use) error {
	return a.store.checkOwner(ctx, cmp.Or(use.Owner, jailapi.HostOwner), []string{use.Volume})
}

// ask fails until the repository has said that it has no backups. flags are those that keel volume promote would need.
func (a *Admission) ask(declared DeclaredBackup, flags string) error {
	check := func(ctx context.Context) error { return a.backups.checkNone(ctx, declared) }

	err := a.backups.backgroundJobs.result(declared, "asking the repository for backups of volume "+declared.Volume, check)
	if err == nil || errors.Is(err, ErrPreparing) {
		return err
	}

	return fmt.Errorf("%w, or start without them with keel volume promote %s%s", err, declared.Volume, flags)
}

// AdmitNew returns why a missing volume must not be created empty.
func (a *Admission) AdmitNew(use Use) error {
	_, err := a.metadataForNew(use)

	return err
}

func (a *Admission) metadataForNew(use Use) (metadata.Volume, error) {
	volume := use.Volume
	fresh := metadata.New(a.store.Now())

	// A permission that was used is none to replace the volume again.
	if assigned := a.store.cluster.assignment(volume); assigned.StartsEmpty {
		if last, _ := a.store.metadata.Get(volume); last.ID != assigned.Identity.ID || !a.store.metadata.Had(volume) {
			fresh.VolumeIdentity = assigned.Identity

			return fresh, nil
		}
	}

	_, isChosen := a.backups.backgroundJobs.chosen.Load(volume)
	hadData := use.CheckNotLost(false) != nil || a.store.metadata.Had(volume)

	switch {
	case isChosen:
		return fresh, nil
	case hadData:
		return fresh, errMissing(volume)
	}

	// A jail that shares the volume must not create it while another waits.
	declared := use.DeclaredBackup
	if other, waits := a.backups.backgroundJobs.declared(volume); waits && !use.IsSet() && other.Jail != use.Jail {
		declared = other
	}

	if !declared.IsSet() {
		fresh.Unasked = true
		return fresh, nil
	}

	return fresh, a.ask(declared, " --empty")
}

// errMissing says what to do about a volume that had data.
func errMissing(volume string) error {
	return jailapi.Conflict.Errorf("volume %s had data, and is missing: mount its disk or import its pool; "+
		"or go back to its last backup with keel volume restore %[1]s; or discard its data with keel volume promote %[1]s --empty",
		volume)
}

func hasFiles(dir string) bool {
	_, isBlank, err := volumefs.PlaceOf(dir)

	return err == nil && !isBlank
}

// Create is driver.Datasets.Create for a volume that AdmitNew allows. It adopts a directory of the host as it is.
func (a *Admission) Create(ctx context.Context, use Use, quota int64, fill func(dir string) error) error {
	claim, err := a.guard.acquire(ctx, creating(), use.Volume)
	if err != nil {
		return err
	}
	defer claim.release()

	if err := a.checkOwner(ctx, use); err != nil {
		return err
	}

	fresh, refusal := a.metadataForNew(use)

	switch {
	case refusal != nil:
		// Another jail may have created it meanwhile.
		if exists, _ := a.store.hasVolume(ctx, use.Volume); !exists {
			return refusal
		}
	case use.HostPath != "":
		err = a.store.adopt(ctx, use.Volume, use.HostPath, fresh)
	default:
		_, err = a.store.create(ctx, use.Volume, quota, func(dir string) (metadata.Volume, error) { return fresh, fill(dir) })
	}

	if err == nil {
		a.backups.backgroundJobs.forget(use.Volume)
	}

	return err
}

// PromoteEmpty lets a jail start with a new, empty volume in place of the missing one that it waits for. The backups so
// far stay.
func (a *Admission) PromoteEmpty(ctx context.Context, volume string) error {
	exists, err := a.store.hasVolume(ctx, volume)

	switch {
	case err != nil:
		return err
	case exists:
		return driver.ErrExists.Withf("volume %s exists: leave out --empty, or destroy its data with keel volume rm", volume)
	case len(usersOf(a.store.Jails.List(), volume)) == 0:
		return driver.ErrNotFound.Withf("no jail waits for volume %s: apply one first", document.Quote(volume))
	}

	a.backups.backgroundJobs.chosen.Store(volume, true)

	return nil
}
