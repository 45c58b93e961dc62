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

// answerLifetime is how long the result of a background request to a backup repository is cached,
// such as a search for backups or a failed restore. After that, the request is repeated.
const answerLifetime = 30 * time.Second

// ErrPreparing is wrapped by an [Admission] error that is only temporary, because the volume is still being prepared.
// The caller should try again later.
var ErrPreparing = jailapi.NewError(jailapi.Conflict, "the volume is being prepared")

// A Use describes a volume that a jail is about to mount: its name, its backup settings, and whether the jail has used
// it before.
type Use struct {
	DeclaredBackup // only Volume and Jail are set if the volume has no backup

	Owner   jailapi.Owner // of the jail
	HadData bool          // the jail has used the volume before
}

// CheckNotLost fails if the jail has used the volume before, and the volume no longer exists.
func (u Use) CheckNotLost(exists bool) error {
	if !exists && u.HadData && u.HostPath == "" {
		return errMissing(u.Volume)
	}

	return nil
}

// Admission decides whether a jail may start on a volume, and creates new volumes. For example, it refuses to create an
// empty volume in place of a missing volume that had data. Only a new volume needs its backup repository to be
// reachable.
type Admission struct {
	store   *store
	guard   *Guard
	backups *Backups
}

// Admit returns nil if a jail may start on an existing volume, and otherwise the reason why not. If a backup still has
// to be restored into the volume, Admit starts the restore in the background and returns [ErrPreparing].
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
		return ErrPreparing.Withf("volume %s will be restored from backup %s once a jail starts that declares a "+
			"backup for this volume", use.Volume, current.Unloaded)
	}

	activity := fmt.Sprintf("restoring backup %s of volume %s", current.Unloaded, use.Volume)
	load := func(ctx context.Context) error { return a.backups.load(ctx, use.DeclaredBackup, current.Unloaded) }

	return cmp.Or(a.backups.backgroundJobs.result(use.DeclaredBackup, activity, load), ErrPreparing.Withf("%s", activity))
}

// checkOwner returns an error if a cluster's jail is about to use a volume of the host, or the
// other way round. This repeats a check from when the jail was applied. That earlier check is
// skipped if the host does not respond, and two jails that are applied at the same moment can both
// pass it.
func (a *Admission) checkOwner(ctx context.Context, use Use) error {
	return a.store.checkOwner(ctx, cmp.Or(use.Owner, jailapi.HostOwner), []string{use.Volume})
}

// ask keeps a jail from starting on an empty volume if backups of that volume exist. It queries the
// repository in the background, and returns an error until the answer is that there are none. flags
// is appended to the "keel volume promote" command that the error suggests as an override.
func (a *Admission) ask(declared DeclaredBackup, flags string) error {
	check := func(ctx context.Context) error { return a.backups.checkNone(ctx, declared) }

	err := a.backups.backgroundJobs.result(declared, "asking the repository for backups of volume "+declared.Volume, check)
	if err == nil || errors.Is(err, ErrPreparing) {
		return err
	}

	return fmt.Errorf("%w, or start without the backups with keel volume promote %s%s", err, declared.Volume, flags)
}

// AdmitNew returns nil if a missing volume may be created empty, and otherwise the reason why not.
func (a *Admission) AdmitNew(use Use) error {
	_, err := a.metadataForNew(use)

	return err
}

func (a *Admission) metadataForNew(use Use) (metadata.Volume, error) {
	volume := use.Volume
	fresh := metadata.New(a.store.Now())

	// The control plane's permission to start empty is valid only once. If the volume was already created with the
	// assigned ID and has been lost since, it must not be replaced again.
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

	// If another jail is waiting for the repository's answer about this volume, a jail without a backup must wait too,
	// instead of creating the volume.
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

// errMissing returns the error for a missing volume that had data. The message lists the remedies.
func errMissing(volume string) error {
	return jailapi.Conflict.Errorf("volume %s had data, and is missing: mount its disk or import its pool; or "+
		"restore its last backup with keel volume restore %[1]s; "+
		"or discard its data with keel volume promote %[1]s --empty",
		volume)
}

func hasFiles(dir string) bool {
	_, isBlank, err := volumefs.PlaceOf(dir)

	return err == nil && !isBlank
}

// Create creates a volume like driver.Datasets.Create, provided that [Admission.AdmitNew] allows it. If the volume has
// a HostPath, Create instead turns that directory into the volume. It then keeps the directory's content, and does not
// call the fill function.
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
		// Ignore the refusal if another jail has created the volume meanwhile.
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

// Seed gives initial content to a volume that was imported from an empty archive. It calls the fill function, as Create
// does for a new volume. It does so at most once, and only if the volume is still empty.
func (a *Admission) Seed(ctx context.Context, volume string, fill func(dir string) error) error {
	if current, err := a.store.metadata.Get(volume); err != nil || !current.Unseeded {
		return err
	}

	return a.backups.snapshots.with(ctx, creating(), []string{volume}, func(ctx context.Context, claim *volumeClaim) error {
		if a.store.isBlank(ctx, volume) {
			if err := a.backups.snapshots.fillBlank(ctx, claim, fill); err != nil {
				return err
			}
		}

		_, err := a.store.metadata.Update(ctx, volume, func(l *metadata.Volume) { l.Unseeded = false })

		return err
	})
}

// PromoteEmpty allows a jail that is waiting for a missing volume to start with a new, empty volume instead. The
// existing backups remain in the repository.
func (a *Admission) PromoteEmpty(ctx context.Context, volume string) error {
	exists, err := a.store.hasVolume(ctx, volume)

	switch {
	case err != nil:
		return err
	case exists:
		return driver.ErrExists.Withf("volume %s exists: leave out --empty, or destroy its data with keel volume rm", volume)
	case len(usersOf(a.store.Jails.List(), volume)) == 0:
		return driver.ErrNotFound.Withf("no jail is waiting for volume %s: first apply a jail that declares the volume",
			document.Quote(volume))
	}

	a.backups.backgroundJobs.chosen.Store(volume, true)

	return nil
}
