package jail

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/drift"
)

// Volumes queries the host for all volumes, and returns them sorted by name.
func (m *Manager) Volumes(ctx context.Context) ([]jailapi.Volume, error) {
	all, err := m.options.Driver.Datasets.List(ctx)
	if err != nil {
		return nil, err
	}

	backups := m.BackupStatuses(ctx)

	volumes := []jailapi.Volume{}
	for _, name := range below(all, volumeDataset(m.options.Pool, "")) {
		size := all[volumeDataset(m.options.Pool, name)].Quota
		volume := jailapi.Volume{Name: name, Size: size, Jails: m.registry.volumeUsers(name)}

		if status, declared := backups[name]; declared {
			volume.Backup = &status
		}

		volumes = append(volumes, volume)
	}

	return volumes, nil
}

// below returns the names of the jails or volumes whose datasets begin with parent, sorted.
// Others may have created datasets inside those.
func below(all map[string]driver.Dataset, parent string) (names []string) {
	for _, dataset := range slices.Sorted(maps.Keys(all)) {
		if name, ok := strings.CutPrefix(dataset, parent); ok && apijail.CheckName(name) == nil {
			names = append(names, name)
		}
	}

	return names
}

// sharing returns a note for each volume that another jail declares too: a copied document
// may still have the name of the other's volume.
func (m *Manager) sharing(j *apijail.Jail) []drift.Outcome {
	var notes []drift.Outcome
	for _, v := range j.Spec.Volumes {
		others := slices.DeleteFunc(m.registry.volumeUsers(v.Name), func(name string) bool {
			return name == j.Metadata.Name
		})

		if len(others) > 0 && v.HostPath == "" {
			notes = append(notes, drift.Outcome{Step: drift.Step{
				Text: fmt.Sprintf("share volume %s with jail %s", v.Name, strings.Join(others, " and jail ")),
				Note: "they write to the same files",
			}})
		}
	}

	return notes
}

// DeleteVolume destroys a volume with its data and its snapshots. ErrNotFound: there is none.
// ErrBusy: a jail declares it, or may declare it. If ctx is done before, it does nothing; if ctx is done
// afterwards, the deletion continues, and the error reports it.
func (m *Manager) DeleteVolume(ctx context.Context, name string) error {
	if err := apijail.CheckName(name); err != nil {
		return noVolume(name)
	}

	err := m.tasks.Call(ctx, func(ctx context.Context) error { return m.deleteVolume(ctx, name) })
	if errors.Is(err, task.ErrContinues) {
		return fmt.Errorf("volume %s is still being deleted: see keel get volumes", name)
	}

	return err
}

func (m *Manager) deleteVolume(ctx context.Context, name string) error {
	unlock, err := m.admission.lockVolume(name)
	if err != nil {
		return err
	}
	defer unlock()

	claim, err := m.snapshots.claims.claim("its deletion", name, backupSlot(name))
	if err != nil {
		return err
	}
	defer claim.release()

	m.backups.parents.forget(name)

	err = m.destroySnapshots(ctx, name)
	if err == nil {
		err = m.options.Store.forgetBackup(name)
	}

	if err == nil {
		err = m.options.Driver.Datasets.Destroy(ctx, volumeDataset(m.options.Pool, name))
	}

	m.host.forget()

	if err == nil || errors.Is(err, driver.ErrNotFound) {
		err = errors.Join(err, m.options.Store.removeFence(name))
	}

	switch {
	case errors.Is(err, driver.ErrNotFound):
		return noVolume(name)
	case errors.Is(err, driver.ErrBusy):
		return fmt.Errorf("volume %s is mounted, or a process uses it: end that first: %w", name, err)
	case err != nil:
		return fmt.Errorf("delete volume %s: %w", name, err)
	}

	return nil
}

func noVolume(name string) error {
	return driver.ErrNotFound.Withf("there is no volume %s: keel get volumes lists them", document.Quote(name))
}
