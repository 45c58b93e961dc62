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

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/mounting"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/wait"
)

// copyPrefix begins the names of the temporary copy of a jail, and of its volumes. No document can use it.
const copyPrefix = "_verify-"

// jailCopies implements volume.Copies. A copy has no record and no link, so its name is all that shows what has
// to be removed.
type jailCopies struct {
	options  *Options
	registry *registry
	host     *hostCache
	prober   *prober
}

// jailCopy implements volume.Copy.
type jailCopy struct {
	original Record
	target   *target
	all      jailCopies
}

func (c jailCopies) Prepare(name string) (volume.Copy, error) {
	current, _ := c.registry.get(name)

	original := current.record
	if original.Spec == nil {
		return nil, fmt.Errorf("copy jail %s: %w", name, driver.ErrNotFound)
	}

	switch probe := original.workload().ReadinessProbe(); {
	case probe == nil:
		return nil, jailapi.Invalid.Errorf(
			"jail %s has no readinessProbe, which would show that a backup works", name)
	case (probe.Exec == nil || probe.WithImageHealthcheck) && c.options.Driver.Quarantine.Dialer(driver.Link{}) == nil:
		return nil, jailapi.Invalid.Errorf(
			"jail %s needs an exec readinessProbe for this on %s", name, c.options.Driver.OS)
	}

	options := *c.options
	options.HostsDir = ""

	t := &target{Options: &options, hostsFiles: &hostsFiles{options: &options}, rec: temporaryCopy(original)}

	return jailCopy{original: original, target: t, all: c}, nil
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

	for i, v := range spec.Volumes {
		if v.Managed {
			spec.Volumes[i] = apijail.Volume{MountPath: v.MountPath, ReadOnly: v.ReadOnly}
		}

		spec.Volumes[i].Name = fmt.Sprint(name, "-", i)
		spec.Volumes[i].ReadOnly = spec.Volumes[i].ReadOnly || spec.Volumes[i].HostPath != ""
	}

	// Its own name must lead to an address that it has.
	spec.Network.Address = "127.0.0.1/8"

	return Record{Phase: Creating, Spec: &document, Image: original.Image, Secrets: original.Secrets}
}

func (c jailCopy) Start(ctx context.Context, restore func(volume, dir string) error) error {
	if err := c.createVolumes(ctx, restore); err != nil {
		return err
	}

	if err := c.startAlone(ctx); err != nil {
		return fmt.Errorf("start a copy of jail %s: %w", c.original.name(), err)
	}

	return nil
}

// createVolumes lets a volume without a backup begin as it would on a new host.
func (c jailCopy) createVolumes(ctx context.Context, restore func(volume, dir string) error) error {
	t := c.target

	for i, v := range c.original.Spec.Spec.Volumes {
		if !v.IsManaged() {
			continue
		}

		fill := func(dir string) error {
			if v.Backup.IsSet() {
				return restore(v.Name, dir)
			}

			return t.Driver.CopyDirectory(ctx, t.imagePath(t.rec), v.MountPath, dir, t.rec.workload().Command().User)
		}

		dataset := volume.Dataset(t.Pool, t.rec.Spec.Spec.Volumes[i].Name)
		if err := t.Driver.Datasets.Create(ctx, dataset, 0, fill); err != nil {
			return err
		}
	}

	return nil
}

// startAlone creates and starts a jail that has only a loopback interface. Its volumes exist.
func (c jailCopy) startAlone(ctx context.Context) error {
	t := c.target
	drv := t.Driver
	spec := &t.rec.Spec.Spec
	name := HostName(t.name())

	err := drv.Datasets.Clone(ctx, imageDataset(t.Pool, t.rec.imageID()), t.rootDataset(), 0)
	if err != nil {
		return err
	}

	for _, v := range spec.Volumes {
		if err := t.mounts().Mount(ctx, v); err != nil {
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

	return drv.Jails.Start(ctx, name, t.rec.workload().Command())
}

func (c jailCopy) AwaitReady(ctx context.Context, timeout time.Duration) error {
	t := c.target
	probe := t.rec.workload().ReadinessProbe()

	var unready error

	err := wait.Poll{Interval: time.Second, Timeout: timeout}.Until(ctx, func() (bool, error) {
		unready = c.all.prober.probe(ctx, t.rec, probe, t.probeGrace(), true)

		// An exec probe also runs without the command.
		jails, err := t.Driver.Jails.List(ctx)
		if state := jails[HostName(t.name())]; err == nil && exited(state) {
			exit := jailapi.Exit{Code: state.Exit, Output: t.lastLines()}
			return false, errors.New(exit.String())
		}

		return unready == nil, err
	})
	if errors.Is(err, wait.ErrTimeout) {
		return fmt.Errorf("its readiness probe still fails after %s: %w", timeout, unready)
	}

	return err
}

func (c jailCopy) Remove(ctx context.Context) error { return c.all.remove(ctx, c.target.name()) }

func (c jailCopies) RemoveAll(ctx context.Context) error { return c.remove(ctx, copyPrefix) }

// remove removes everything whose name has a prefix. A root that the kernel still holds stays.
func (c jailCopies) remove(ctx context.Context, prefix string) error {
	drv := c.options.Driver
	defer c.host.forget()

	datasets, err := drv.Datasets.List(ctx)
	if err != nil {
		return err
	}

	var copies []string
	for dataset := range datasets {
		if strings.HasPrefix(path.Base(dataset), prefix) {
			copies = append(copies, dataset)
		}
	}

	slices.Sort(copies) // roots before volumes

	for _, dataset := range copies {
		if dataset == rootDataset(c.options.Pool, path.Base(dataset)) {
			err = errors.Join(err, c.removeJail(ctx, HostName(path.Base(dataset)), drv.Datasets.Path(dataset)))
		}

		err = errors.Join(err, ignore(drv.Datasets.Destroy(ctx, dataset), driver.ErrDying))
	}

	return err
}

func (c jailCopies) removeJail(ctx context.Context, name, root string) error {
	drv := c.options.Driver

	if err := ignore(drv.Jails.Destroy(ctx, name), driver.ErrNotFound); err != nil {
		return err
	}

	return errors.Join(
		mounting.UnmountBelow(ctx, drv.Mounts, root),
		drv.Jails.RemoveLimits(ctx, name),
		drv.Jails.Forget(ctx, name),
	)
}
