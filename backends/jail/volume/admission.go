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

// ErrPreparing is wrapped by a refusal of the Gate that will end by itself.
var ErrPreparing = jailapi.NewError(jailapi.Conflict, "the volume is being prepared")

// A Use is a volume as a jail declares it.
type Use struct {
	DeclaredBackup // only Volume and Jail are set if it has none

	HadData bool // the jail has used it before
}

// CheckNotLost is the part of a Gate's decision that needs only the record of the jail.
func (u Use) CheckNotLost(exists bool) error {
	if !exists && u.HadData && u.HostPath == "" {
		return errMissing(u.Volume)
	}

	return nil
}

// A Gate decides whether a jail may start on a volume, and creates new ones. It never waits for a repository.
type Gate struct {
	options *Options
	guard   *Guard
	backups *Backups
	since   time.Time // of this agent
}

// Admit returns why a jail must not start on an existing volume.
func (g *Gate) Admit(ctx context.Context, use Use) error {
	g.backups.errands.chosen.Delete(use.Volume)

	// Before the label is read, because a review may change that.
	_, isReviewed := g.backups.scheduler.reviewed.Load(use.Volume)

	current, err := g.options.identify(ctx, use.Volume)
	if err == nil {
		err = current.CheckCurrent(use.Volume)
	}

	mayBeOutdated := !isReviewed && !current.History.Last.IsZero() && current.Since.Before(g.since)

	switch {
	case err != nil, !use.IsSet():
	case current.Unasked && !use.HadData:
		err = g.ask(use.DeclaredBackup, "")
	case mayBeOutdated:
		err = g.review(use.DeclaredBackup)
	}

	if err != nil {
		return err
	}

	if use.IsSet() && !current.Plan.IsSet() {
		g.options.savePlan(ctx, use.Volume, use.Plan)
	}

	if current.Pending || current.Unloaded == "" {
		return checkComplete(use.Volume, current)
	}

	if !use.IsSet() {
		return ErrPreparing.Withf("volume %s gets backup %s when a jail starts that declares its backup", use.Volume, current.Unloaded)
	}

	activity := fmt.Sprintf("restoring backup %s of volume %s", current.Unloaded, use.Volume)
	load := func(ctx context.Context) error { return g.backups.load(ctx, use.DeclaredBackup, current.Unloaded) }

	return cmp.Or(g.backups.errands.result(use.DeclaredBackup, activity, load), ErrPreparing.Withf("%s", activity))
}

// review gives the repository a moment to say that another host has taken over while this one was down. A repository that
// is down must not keep a jail from its data.
func (g *Gate) review(declared DeclaredBackup) error {
	const timeout = 15 * time.Second

	activity := "asking the repository for a newer copy of volume " + declared.Volume

	_ = g.backups.errands.result(declared, activity, func(ctx context.Context) error {
		defer g.backups.scheduler.reviewed.Store(declared.Volume, true)

		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()

		source, err := g.backups.source(ctx, declared, "")

		return errors.Join(err, g.options.noteRival(ctx, declared.Volume, source.backups))
	})

	return ErrPreparing.Withf("%s", activity)
}

// ask fails until the repository has said that it has no backups. flags are those that keel volume choose would need.
func (g *Gate) ask(declared DeclaredBackup, flags string) error {
	check := func(ctx context.Context) error { return g.backups.checkNone(ctx, declared) }

	err := g.backups.errands.result(declared, "asking the repository for backups of volume "+declared.Volume, check)
	if err == nil || errors.Is(err, ErrPreparing) {
		return err
	}

	return fmt.Errorf("%w, or start without them with keel volume choose %s%s", err, declared.Volume, flags)
}

// AdmitNew returns why a missing volume must not be created empty.
func (g *Gate) AdmitNew(use Use) error {
	_, err := g.labelForNew(use)

	return err
}

func (g *Gate) labelForNew(use Use) (metadata.Label, error) {
	volume := use.Volume
	fresh := metadata.New(g.options.Now())

	// A permission that was used is none to replace the volume again.
	if assigned := g.options.cluster.assignment(volume); assigned.StartsEmpty {
		if last, _ := g.options.labels.Get(volume); last.ID != assigned.Identity.ID || !g.options.labels.Had(volume) {
			fresh.VolumeIdentity = assigned.Identity

			return fresh, nil
		}
	}

	_, isChosen := g.backups.errands.chosen.Load(volume)
	hadData := use.CheckNotLost(false) != nil || g.options.labels.Had(volume)

	switch {
	case isChosen:
		return fresh, nil
	case hadData:
		return fresh, errMissing(volume)
	}

	// A jail that shares the volume must not create it while another waits.
	declared := use.DeclaredBackup
	if other, waits := g.backups.errands.declared(volume); waits && !use.IsSet() && other.Jail != use.Jail {
		declared = other
	}

	if !declared.IsSet() {
		fresh.Unasked = true
		return fresh, nil
	}

	return fresh, g.ask(declared, " --empty")
}

// errMissing says what to do about a volume that had data.
func errMissing(volume string) error {
	return jailapi.Conflict.Errorf("volume %s had data, and is missing: mount its disk or import its pool; "+
		"or go back to its last backup with keel volume recover %[1]s; or give its data up with keel volume choose %[1]s --empty",
		volume)
}

func hasFiles(dir string) bool {
	_, isBlank, err := volumefs.PlaceOf(dir)

	return err == nil && !isBlank
}

// Create is driver.Datasets.Create for a volume that AdmitNew allows. It adopts a directory of the host as it is.
func (g *Gate) Create(ctx context.Context, use Use, quota int64, fill func(dir string) error) error {
	claim, err := g.guard.acquire(ctx, creating(), use.Volume)
	if err != nil {
		return err
	}
	defer claim.release()

	fresh, refusal := g.labelForNew(use)

	switch {
	case refusal != nil:
		// Another jail may have created it meanwhile.
		if exists, _ := g.options.hasVolume(ctx, use.Volume); !exists {
			return refusal
		}
	case use.HostPath != "":
		err = g.options.adopt(ctx, use.Volume, use.HostPath, fresh)
	default:
		_, err = g.options.create(ctx, use.Volume, quota, func(dir string) (metadata.Label, error) { return fresh, fill(dir) })
	}

	if err == nil {
		g.backups.errands.forget(use.Volume)
	}

	return err
}

// ChooseEmpty lets a volume that a jail waits for begin anew, as another volume. The backups so far stay.
func (g *Gate) ChooseEmpty(ctx context.Context, volume string) error {
	exists, err := g.options.hasVolume(ctx, volume)

	switch {
	case err != nil:
		return err
	case exists:
		return driver.ErrExists.Withf("volume %s exists: leave out --empty, or destroy its data with keel volume rm", volume)
	case len(usersOf(g.options.Jails.List(), volume)) == 0:
		return driver.ErrNotFound.Withf("no jail waits for volume %s: apply one first", document.Quote(volume))
	}

	g.backups.errands.chosen.Store(volume, true)

	return nil
}
