package jail

import (
	"context"
	"slices"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volume"
)

// volumeUsers implements volume.Jails.
type volumeUsers struct {
	options   *Options
	registry  *registry
	admission *admission
	workers   *workerPool
}

func (u volumeUsers) List() (jails []volume.Jail) {
	now := u.options.Now()

	for _, e := range u.registry.all() {
		jails = append(jails, e.asVolumeUser(now))
	}

	return jails
}

func (s *entry) asVolumeUser(now time.Time) volume.Jail {
	jail := volume.Jail{Name: s.status.Name, Unreadable: s.readErr}
	if s.readErr != nil {
		return jail
	}

	record := s.record
	jail.Ready = s.statusAt(now, time.Time{}, false).Ready
	jail.Volumes = volumesOf(record.withPrevious())

	jail.Backups = slices.DeleteFunc(record.backups(), func(backup volume.DeclaredBackup) bool {
		return record.Phase == Deleting || !record.hasUsed(backup.Volume)
	})

	if trial := record.Trial; trial != nil {
		jail.Trial = &volume.Trial{
			Postponed: !trial.isUnderWay() && record.Phase.keepsStopped(),
			Snapshot:  trial.Snapshot,
		}
	}

	return jail
}

// volumesOf returns the managed volumes of several versions of a jail. Names may repeat.
func volumesOf(versions []Record) (names []string) {
	for _, version := range versions {
		names = append(names, version.managedVolumes()...)
	}

	return names
}

// backups returns those that the jail declares.
func (r Record) backups() (backups []volume.DeclaredBackup) {
	for _, v := range r.Spec.Spec.Volumes {
		if v.Backup.IsSet() {
			values := r.Secrets.Values[v.Backup.Secret]
			backups = append(backups, volume.DeclaredBackup{Backup: v.Backup, Volume: v.Name, Values: values})
		}
	}

	return backups
}

func (u volumeUsers) Reserve(name string, check func() error) (release func(), err error) {
	return u.admission.lockVolume(name, check)
}

// Hold takes the turns of the jails.
func (u volumeUsers) Hold(
	ctx context.Context, jails, volumes []string, capture func([]string) error,
) (running bool, err error) {
	waiting, cancel := context.WithTimeout(ctx, jailapi.ResponseTimeout)
	defer cancel()

	var hostNames []string
	var watches []*watch

	// The sorted order keeps two snapshots from waiting for each other.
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

		hostNames = append(hostNames, HostName(name))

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

// Evict runs the jail once.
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
			t.mounts().UnmountVolumes(ctx) // a failed start may have left them mounted without a jail
		}

		return nil
	})

	return err == nil && left
}

func (u volumeUsers) Readmit(ctx context.Context, name string) {
	// After an error, the next regular pass starts it.
	_, _ = u.workers.do(ctx, name, func(_ context.Context, w *worker) error {
		if w.target != nil {
			w.target.skipBackoff()
		}

		return nil
	})
}

func (u volumeUsers) DatasetsChanged() { u.workers.host.forget() }
