package jail

import (
	"cmp"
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
	"github.com/tlspu/keel/core/drift"
)

// Volumes queries the host for all volumes, and returns them sorted by name.
func (m *Manager) Volumes(ctx context.Context) ([]jailapi.Volume, error) {
	all, err := m.options.Driver.Datasets.List(ctx)
	if err != nil {
		return nil, err
	}
	volumes := []jailapi.Volume{}
	for _, name := range below(all, volumeDataset(m.options.Pool, "")) {
		size := all[volumeDataset(m.options.Pool, name)].Quota
		volumes = append(volumes, jailapi.Volume{Name: name, Size: size, Jails: m.users(name)})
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

// users returns the jails that declare a volume, sorted. It is safe for concurrent use.
func (m *Manager) users(volume string) []string {
	return m.jailsWhere(func(r Record) bool {
		return slices.ContainsFunc(r.Spec.Spec.Volumes, func(v apijail.Volume) bool { return v.Name == volume && v.HostPath == "" })
	})
}

// sharing returns a note for each volume that another jail declares too: a copied document
// may still have the name of the other's volume.
func (m *Manager) sharing(j *apijail.Jail) []drift.Outcome {
	var notes []drift.Outcome
	for _, v := range j.Spec.Volumes {
		others := slices.DeleteFunc(m.users(v.Name), func(name string) bool { return name == j.Metadata.Name })
		if len(others) > 0 && v.HostPath == "" {
			notes = append(notes, drift.Outcome{Step: drift.Step{
				Text: fmt.Sprintf("share volume %s with jail %s", v.Name, strings.Join(others, " and jail ")),
				Note: "they write to the same files",
			}})
		}
	}
	return notes
}

// DeleteVolume destroys a volume with its data. ErrNotFound: there is none. ErrBusy: a jail
// declares it, or may declare it. If ctx is done before, it does nothing; if ctx is done
// afterwards, the deletion continues, and the error reports it. Run must be running.
func (m *Manager) DeleteVolume(ctx context.Context, name string) error {
	if err := apijail.CheckName(name); err != nil {
		return noVolume(name)
	}
	var called, failed error
	if !finished(ctx, func(begun func()) {
		called = m.loop.Call(ctx, func(ctx context.Context) {
			begun()
			failed = m.deleteVolume(ctx, name)
		})
	}) {
		return fmt.Errorf("volume %s is still being deleted: see keel get volumes", name)
	}
	return cmp.Or(called, failed)
}

func (m *Manager) deleteVolume(ctx context.Context, name string) error {
	if users := m.users(name); len(users) > 0 {
		return refuse(driver.ErrBusy, "volume %s belongs to the jail %s: delete a jail before its volumes", name, strings.Join(users, " and the jail "))
	}
	for _, jail := range slices.Sorted(maps.Keys(m.readErr)) {
		return fmt.Errorf("volume %s may belong to jail %s: %w: %w", name, jail, m.readErr[jail], driver.ErrBusy)
	}
	defer m.host.forget()
	err := m.options.Driver.Datasets.Destroy(ctx, volumeDataset(m.options.Pool, name))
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
	return refuse(driver.ErrNotFound, "there is no volume %s: keel get volumes lists them", document.Quote(name))
}

// checkSpace returns an error if a jail's new volumes exceed the pool's free space. A client is
// waiting, so query errors are left for the reconcile loop to report.
func (m *Manager) checkSpace(ctx context.Context, l *listing, j *apijail.Jail) error {
	if l.datasets.err != nil {
		return nil
	}
	var sizes []int64
	for _, v := range j.Spec.Volumes {
		if _, there := l.datasets.value[volumeDataset(m.options.Pool, v.Name)]; !there && v.HostPath == "" {
			size, _ := v.Size.Bytes() // valid, as a caller checked
			sizes = append(sizes, size)
		}
	}
	if len(sizes) == 0 {
		return nil
	}
	free, err := m.options.Driver.Datasets.Free(ctx)
	if err != nil {
		return nil
	}
	requested := 0.0
	for _, size := range sizes {
		requested += float64(size)
	}
	if requested <= float64(free) {
		return nil
	}
	return refuse(driver.ErrNoSpace, "spec.volumes: new volumes need %.1fG, and pool %s has %.1fG free: declare smaller ones, or free space",
		requested/(1<<30), m.options.Pool, float64(free)/(1<<30))
}
