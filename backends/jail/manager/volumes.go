package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
)

// volumeUsers implements volume.Jails, through which package volume lists, pauses and stops the jails that use volumes.
type volumeUsers struct {
	options   *Options
	registry  *registry
	admission *admitter
	workers   *workerPool
}

func (u volumeUsers) List() (jails []volume.Jail) {
	now := u.options.Now()

	for _, e := range u.registry.all() {
		jails = append(jails, e.asVolumeUser(now))
	}

	return jails
}

func (e *entry) asVolumeUser(now time.Time) volume.Jail {
	jail := volume.Jail{Name: e.status.Name, Unreadable: e.readErr}
	if e.readErr != nil {
		return jail
	}

	rec := e.record
	jail.Owner = rec.Owner()
	jail.Application = composeApplication(rec)
	jail.Ready = e.statusAt(now, time.Time{}, false).Ready
	jail.Running = e.status.Running
	jail.IsDown = !e.status.Running && e.status.Phase != jailapi.Unknown
	jail.Volumes = volumesOf(rec.WithPrevious())

	isDrill := rec.Spec.Metadata.Labels[apijail.DrillLabel] != ""

	for _, v := range rec.Spec.Spec.Volumes {
		if !v.Backup.IsSet() || isDrill {
			jail.Unprotected = append(jail.Unprotected, v.Name)
		}

		if v.Library {
			jail.Libraries = append(jail.Libraries, v.Name)
		}
	}

	for _, backup := range backupsOf(rec) {
		switch {
		case rec.Phase == record.Deleting:
		case !rec.HasUsed(backup.Volume):
			jail.Awaited = append(jail.Awaited, backup)
		case !isDrill:
			jail.Backups = append(jail.Backups, backup)
		}
	}

	if trial := rec.Update; trial.IsTrial() {
		jail.Trial = &volume.Trial{
			Postponed: !trial.IsTrialUnderWay() && rec.Phase.KeepsStopped(),
			Snapshot:  trial.Snapshot,
		}
	}

	return jail
}

// volumesOf returns the managed volumes of several versions of a jail. Names may repeat.
func volumesOf(versions []record.Record) (names []string) {
	for _, version := range versions {
		names = append(names, version.ManagedVolumes()...)
	}

	return names
}

// backupsOf returns the backups that the jail's volumes declare.
func backupsOf(r record.Record) (backups []volume.DeclaredBackup) {
	for _, v := range r.Spec.Spec.Volumes {
		if v.Backup.IsSet() {
			backups = append(backups, volumeUse(r, v).DeclaredBackup)
		}
	}

	return backups
}

func volumeUse(r record.Record, v apijail.Volume) volume.Use {
	meta := r.Spec.Metadata
	application := cmp.Or(meta.Application(), meta.Labels[clusterapi.ServiceLabel], r.Name())

	return volume.Use{Owner: r.Owner(), HadData: r.HasUsed(v.Name), DeclaredBackup: volume.DeclaredBackup{
		Plan: metadata.Plan{
			Backup:      v.Backup,
			Jail:        r.Name(),
			Application: application,
			Local:       r.IsStandalone(),
			Library:     v.Library,
		},
		Volume:    v.Name,
		HostPath:  v.HostPath,
		Values:    r.Secrets.Values[v.Backup.Secret],
		Sensitive: sensitiveValues(r),
	}}
}

// sensitiveValues returns the values that the jail takes from Secrets, and the contents of its sensitive variables and
// files.
func sensitiveValues(r record.Record) (values []string) {
	for _, ref := range r.Spec.Spec.SecretKeys() {
		values = append(values, string(r.Secrets.Values[ref.Name][ref.Key]))
	}

	for _, variable := range r.Spec.Spec.Env {
		if variable.Sensitive {
			values = append(values, variable.Value)
		}
	}

	for _, file := range r.Spec.Spec.Files {
		if file.Sensitive {
			values = append(values, file.Content)
		}
	}

	return values
}

// admitVolume returns an error if the jail r may not start on the volume v, for example because a
// volume that had data is missing. For a diff (Manager.Compare), it checks only for that case, to
// avoid contacting the backup repository.
func (p *plan) admitVolume(ctx context.Context, r record.Record, v apijail.Volume, exists bool) error {
	switch {
	case !v.IsManaged():
		return nil
	case p.t.workers == nil:
		return volumeUse(r, v).CheckNotLost(exists)
	case exists:
		return p.t.workers.volumes.Admission.Admit(ctx, volumeUse(r, v))
	default:
		return p.t.workers.volumes.Admission.AdmitNew(volumeUse(r, v))
	}
}

// admitVolumes returns an error if the jail may not start on one of its volumes. Call it before
// stopping the jail for a restart, so that a jail which could not start again keeps running. If no
// start is due, it checks only the volumes that are missing.
func (p *plan) admitVolumes(ctx context.Context) (err error) {
	starts := !p.seen.command.alive || p.t.rec.Phase == record.Restarting || p.t.rec.Update.Stage == record.Preparing

	for _, v := range p.seen.volumes {
		isExtraMount := v.field != v.Name

		if !isExtraMount && (starts || v.quota.isMissing()) {
			err = errors.Join(err, p.admitVolume(ctx, p.t.rec, v.Volume, !v.quota.isMissing()))
		}
	}

	return err
}

// admitNextVolumes returns an error if a running jail could not start on its volumes after being
// recreated from Record.Next. It lets the caller find that out before stopping the jail. Existing
// volumes that the jail has not used yet are skipped, because they may await a restore that only
// the new jail can perform.
func (p *plan) admitNextVolumes(ctx context.Context, datasets map[string]driver.Dataset) (err error) {
	t := p.t

	for _, v := range t.rec.Next.Spec.Spec.Volumes {
		if _, exists := datasets[volume.Dataset(t.Pool, v.Name)]; t.history.Alive && (!exists || t.rec.HasUsed(v.Name)) {
			err = errors.Join(err, p.admitVolume(ctx, *t.rec.Next, v, exists))
		}
	}

	return err
}

// awaitVolume handles cause, an error that keeps the named step from running. If a volume is only
// being prepared, for example restored from a backup, it returns a drift.Wait. Otherwise it adds
// the step to the plan as refused, so that the user sees cause.
func (p *plan) awaitVolume(step string, cause error) error {
	if !errors.Is(cause, volume.ErrPreparing) {
		p.t.run.refused = !errors.Is(cause, driver.ErrBusy)
		p.refuse(step, cause.Error())
		return nil
	}

	p.t.run.obstacle = obstacle{reason: report.OneLine(cause), transient: true}

	return p.t.run.obstacle.wait(p.t.Now())
}

func (u volumeUsers) Exec(ctx context.Context, name string, argv []string, streams command.Streams) error {
	current, _ := u.registry.get(name)
	if current.record.Spec == nil {
		return fmt.Errorf("jail %s: %w", name, driver.ErrNotFound)
	}

	return u.options.exec(ctx, current.record, argv, streams)
}

func (u volumeUsers) Reserve(name string, check func() error) (release func(), err error) {
	return u.admission.lockVolume(name, check)
}

// Hold implements volume.Jails. It locks the workers of the jails, and suspends their probes, until the capture
// function returns.
func (u volumeUsers) Hold(
	ctx context.Context, jails, volumes []string, capture func([]string) error,
) (running bool, err error) {
	waiting, cancel := context.WithTimeout(ctx, jailapi.ResponseTimeout)
	defer cancel()

	var hostNames []string
	var watches []*watch

	// The jails are sorted, so two concurrent snapshots take the locks in the same order and cannot deadlock.
	for _, name := range jails {
		w, err := u.workers.acquire(waiting, name)
		if err != nil {
			return false, driver.ErrBusy.Withf("jail %s is being changed: try again afterwards", name)
		}
		defer u.workers.release(w)

		if w.target != nil && w.target.history.Alive {
			if err := w.target.mounts().CheckDirectories(ctx, volumes); err != nil {
				return false, err
			}
		}

		hostNames = append(hostNames, driver.JailName(name))

		if w.watch != nil {
			watches = append(watches, w.watch)
		}
	}

	resumed := make(chan struct{})
	defer close(resumed)

	for _, w := range watches {
		w.resumed.Store(&resumed)
	}

	return len(watches) > 0, capture(hostNames)
}

// Evict takes one step towards stopping the named jail, for example before its volume is restored,
// and reports whether the jail has fully stopped. Call it repeatedly until it returns true. It
// implements volume.Jails.
func (u volumeUsers) Evict(ctx context.Context, name string) bool {
	left := false

	_, err := u.workers.do(ctx, name, func(ctx context.Context, w *worker) error {
		t := w.target
		if t == nil {
			left = true
			return nil
		}

		left = t.run.evicted && t.history.listErr == nil && t.history.Root == ""
		if left {
			t.mounts().UnmountVolumes(ctx) // a failed start may have left the volumes mounted
		}

		return nil
	})

	return err == nil && left
}

func (u volumeUsers) Readmit(ctx context.Context, name string) {
	// If this fails, the next regular pass starts the jail.
	_, _ = u.workers.do(ctx, name, func(_ context.Context, w *worker) error {
		if w.target != nil {
			w.target.skipBackoff()
		}

		return nil
	})
}

func (u volumeUsers) DatasetsChanged() { u.workers.host.forget() }
