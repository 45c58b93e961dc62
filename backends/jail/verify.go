package jail

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/rootfs"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// copyPrefix begins the names of the temporary copy of a jail, and of its volumes. No document can use it.
const copyPrefix = "_verify-"

// A verifier starts temporary copies of jails on their backups, one at a time. A copy has no record and no
// link, so its name is all that shows what has to be removed.
type verifier struct {
	manager *Manager
	turn    task.Lock
}

// VerifyBackup restores the latest backups of a jail's volumes into a temporary copy of the jail that has no
// network, and waits up to patience for its readiness probe. It returns the backups that it has used.
func (m *Manager) VerifyBackup(ctx context.Context, volume string, patience time.Duration) ([]jailapi.Backup, error) {
	plan, err := m.backups.planOf(volume)
	if err != nil {
		return nil, err
	}

	probe := plan.jail.readinessProbe()

	switch {
	case probe == nil:
		return nil, jailapi.Invalid.Errorf("jail %s has no readinessProbe, which would show that a backup works",
			plan.jail.name())
	case probe.Exec == nil && m.options.Driver.Quarantine.Dialer(driver.Link{}) == nil:
		return nil, jailapi.Invalid.Errorf("jail %s needs an exec readinessProbe for this on %s",
			plan.jail.name(), m.options.Driver.OS)
	}

	var used []jailapi.Backup

	err = m.tasks.During(ctx, copyTimeout, func(ctx context.Context) error {
		return m.verifier.turn.With(ctx, func() (err error) {
			used, err = m.verifier.verify(ctx, plan.jail, patience)

			return errors.Join(err, m.verifier.removeCopies(context.WithoutCancel(ctx)))
		})
	})

	return used, err
}

// run removes the copy that a killed agent has left.
func (v *verifier) run(ctx context.Context) {
	if v.manager.options.Driver.IsSimulated() {
		return // a simulation has no backups
	}

	if err := v.turn.With(ctx, func() error { return v.removeCopies(ctx) }); err != nil {
		v.manager.options.Done(drift.Result{Target: "verify", Err: err})
	}
}

// temporaryCopy returns a jail like the original, with other volumes and without access to its devices or its
// files on the host.
func temporaryCopy(original Record) Record {
	name := copyPrefix + strings.ToLower(rand.Text()[:8])

	document := *original.Spec
	document.Metadata.Name = name

	spec := &document.Spec
	spec.Devices = nil
	spec.Volumes = slices.Clone(spec.Volumes)

	if spec.Hostname == "" {
		spec.Hostname = original.name()
	}

	for i := range spec.Volumes {
		spec.Volumes[i].Name = fmt.Sprint(name, "-", i)
		spec.Volumes[i].ReadOnly = spec.Volumes[i].ReadOnly || spec.Volumes[i].HostPath != ""
	}

	// Its own name must lead to an address that it has.
	spec.Network.Address = "127.0.0.1/8"

	return Record{Phase: Creating, Spec: &document, Image: original.Image, Secrets: original.Secrets}
}

func (v *verifier) verify(ctx context.Context, original Record, patience time.Duration) ([]jailapi.Backup, error) {
	options := *v.manager.options
	options.HostsDir = ""

	t := &target{Options: &options, hostsFiles: &hostsFiles{options: &options}, rec: temporaryCopy(original)}

	used, err := v.restoreVolumes(ctx, t, original)
	if err != nil {
		return nil, err
	}

	if err := t.startAlone(ctx); err != nil {
		return nil, fmt.Errorf("start a copy of jail %s: %w", original.name(), err)
	}

	if err := v.awaitReady(ctx, t, patience); err != nil {
		return nil, fmt.Errorf("jail %s does not work on backup %s: %w", original.name(), used[0].ID, err)
	}

	return used, nil
}

// restoreVolumes creates the volumes of a copy. One without a backup begins as it would on a new host.
func (v *verifier) restoreVolumes(ctx context.Context, t *target, original Record) (used []jailapi.Backup, err error) {
	for i, volume := range original.Spec.Spec.Volumes {
		if volume.HostPath != "" {
			continue
		}

		fill := func(dir string) error {
			if !volume.Backup.IsSet() {
				return rootfs.CopyDirectory(t.imagePath(t.rec), volume.MountPath, dir, t.rec.command().User)
			}

			backup, err := v.extractLatest(ctx, volume.Name, dir)
			used = append(used, backup)

			return err
		}

		dataset := volumeDataset(t.Pool, t.rec.Spec.Spec.Volumes[i].Name)
		if err := t.Driver.Datasets.Create(ctx, dataset, 0, fill); err != nil {
			return nil, err
		}
	}

	return used, nil
}

func (v *verifier) extractLatest(ctx context.Context, volume, dir string) (jailapi.Backup, error) {
	source, err := v.manager.backupSource(ctx, volume)
	if err != nil {
		return jailapi.Backup{}, err
	}

	free, err := v.manager.options.Driver.Datasets.Free(ctx)
	if err != nil {
		return jailapi.Backup{}, err
	}

	for _, backup := range slices.Backward(source.backups) {
		if described := describeBackup(backup, source.record); described.Own {
			return described, source.extract(ctx, backup, dir, free-driver.ReservedSpace)
		}
	}

	return jailapi.Backup{}, driver.ErrNotFound.Withf("volume %s has no backup yet: run keel volume backup %[1]s",
		volume)
}

// startAlone creates and starts a jail that has only a loopback interface. Its volumes exist.
func (t *target) startAlone(ctx context.Context) error {
	drv := t.Driver
	spec := &t.rec.Spec.Spec
	name := HostName(t.name())

	err := drv.Datasets.Clone(ctx, imageDataset(t.Pool, t.rec.imageID()), t.rootDataset(), 0)
	if err != nil {
		return err
	}

	for _, v := range spec.Volumes {
		if err := t.mounts().mount(ctx, v); err != nil {
			return err
		}
	}

	config, err := t.config()
	if err != nil {
		return err
	}

	if err := drv.Jails.Create(ctx, config); err != nil {
		return err
	}

	if err := ignore(drv.Jails.SetLimits(ctx, name, limitsOf(spec)), driver.ErrUnsupported); err != nil {
		return err
	}

	if err := drv.Quarantine.EnableLoopback(ctx, name); err != nil {
		return err
	}

	return drv.Jails.Start(ctx, name, t.rec.command())
}

func (v *verifier) awaitReady(ctx context.Context, t *target, patience time.Duration) error {
	probe := t.rec.readinessProbe()

	var unready error

	err := wait.Poll{Interval: time.Second, Timeout: patience}.Until(ctx, func() (bool, error) {
		unready = v.manager.workers.prober.probe(ctx, t.rec, probe, t.probeGrace(), true)

		// An exec probe also runs without the command.
		jails, err := t.Driver.Jails.List(ctx)
		if state := jails[HostName(t.name())]; err == nil && exited(state) {
			exit := jailapi.Exit{Code: state.Exit, Output: t.lastLines()}
			return false, errors.New(exit.String())
		}

		return unready == nil, err
	})
	if errors.Is(err, wait.ErrTimeout) {
		return fmt.Errorf("its readiness probe still fails after %s: %w", patience, unready)
	}

	return err
}

// removeCopies removes everything whose name has copyPrefix. A root that the kernel still holds stays until the
// next call.
func (v *verifier) removeCopies(ctx context.Context) error {
	drv := v.manager.options.Driver
	defer v.manager.host.forget()

	datasets, err := drv.Datasets.List(ctx)
	if err != nil {
		return err
	}

	var copies []string
	for dataset := range datasets {
		if strings.HasPrefix(path.Base(dataset), copyPrefix) {
			copies = append(copies, dataset)
		}
	}

	slices.Sort(copies) // roots before volumes

	for _, dataset := range copies {
		if dataset == rootDataset(v.manager.options.Pool, path.Base(dataset)) {
			err = errors.Join(err, v.removeJail(ctx, HostName(path.Base(dataset)), drv.Datasets.Path(dataset)))
		}

		err = errors.Join(err, ignore(drv.Datasets.Destroy(ctx, dataset), driver.ErrDying))
	}

	return err
}

func (v *verifier) removeJail(ctx context.Context, name, root string) error {
	drv := v.manager.options.Driver

	if err := ignore(drv.Jails.Destroy(ctx, name), driver.ErrNotFound); err != nil {
		return err
	}

	return errors.Join(
		unmountBelow(ctx, drv.Mounts, root),
		drv.Jails.RemoveLimits(ctx, name),
		drv.Jails.Forget(ctx, name),
	)
}
