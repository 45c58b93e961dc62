package manager

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/wait"
)

// scratchPrefix begins the names of a copy and of its volumes. No document can use it.
const scratchPrefix = "_verify-"

// scratchDocument returns a jail like the original, with other volumes and without access to its devices or its files on
// the host.
func scratchDocument(original *apijail.Jail) *apijail.Jail {
	name := scratchPrefix + strings.ToLower(rand.Text()[:8])

	document := *original
	document.Metadata.Name = name

	spec := &document.Spec
	spec.Devices = nil
	spec.HostNetwork = false
	spec.HostPID = false
	spec.SecurityContext.Privileged = false
	spec.Volumes = slices.Clone(spec.Volumes)

	if spec.Hostname == "" {
		spec.Hostname = original.Metadata.Name
	}

	for i, v := range spec.Volumes {
		if v.Managed {
			spec.Volumes[i] = apijail.Volume{Name: v.Name, MountPath: v.MountPath, ReadOnly: v.ReadOnly}
		}

		spec.RenameVolume(i, fmt.Sprint(name, "-", i))
		spec.Volumes[i].ReadOnly = spec.Volumes[i].ReadOnly || spec.Volumes[i].HostPath != ""
	}

	// Its own name must lead to an address that it has.
	spec.Network.Address = "127.0.0.1/8"

	return &document
}

// A scratchRunner runs temporary copies of jails, on which backups are verified and dumps are loaded. A copy has no
// record and no network link, so its name is all that shows what has to be removed.
type scratchRunner struct {
	Driver driver.Driver

	// These precede the name of a jail in the dataset of its root, and in its name for the driver.
	RootPrefix string
	NamePrefix string
}

// CheckProbe fails if the readiness probe of a jail, which may be nil, could not tell whether its copy works.
func (r scratchRunner) CheckProbe(jail string, probe *apijail.Probe) error {
	switch {
	case probe == nil:
		return jailapi.Invalid.Errorf("jail %s has no readinessProbe, which would show that a backup works", jail)
	case (probe.Exec == nil || probe.WithImageHealthcheck) && r.Driver.Quarantine.Dialer(driver.Link{}) == nil:
		return jailapi.Invalid.Errorf("jail %s needs an exec readinessProbe to try a backup on %s", jail, r.Driver.OS)
	}

	return nil
}

// CreateVolume creates the dataset for a copy of the original one.
func (r scratchRunner) CreateVolume(ctx context.Context, dataset, original string, fill func(dir string) error) error {
	if r.Driver.CreateCopy == nil {
		return r.Driver.Datasets.Create(ctx, dataset, 0, fill)
	}

	return r.Driver.CreateCopy(ctx, dataset, original, fill)
}

// Start creates and starts a jail that has only a loopback interface. Its root has its volumes.
func (r scratchRunner) Start(ctx context.Context, config driver.Config, limits driver.Limits, cmd driver.Command) error {
	if err := r.Driver.Jails.Create(ctx, config); err != nil {
		return err
	}

	if err := r.Driver.Jails.SetLimits(ctx, config.Name, limits); err != nil && !errors.Is(err, driver.ErrUnsupported) {
		return err
	}

	if err := r.Driver.Quarantine.EnableLoopback(ctx, config.Name); err != nil {
		return err
	}

	return r.Driver.Jails.Start(ctx, config.Name, cmd)
}

// Stop sends the stop signal, and fails unless the command ends by itself within a minute after its grace period.
func (r scratchRunner) Stop(ctx context.Context, j *apijail.Jail) error {
	name := r.NamePrefix + j.Metadata.Name
	grace, _ := j.Spec.StopGracePeriod.Duration() // documents are valid

	if err := r.Driver.Jails.Stop(ctx, name); err != nil {
		return err
	}

	return wait.Poll{Interval: 100 * time.Millisecond, Timeout: grace + time.Minute}.Until(ctx, func() (bool, error) {
		all, err := r.Driver.Jails.List(ctx)

		return !all[name].Alive && all[name].Unknown == "", err
	})
}

// Remove removes everything whose name has a prefix. A dataset that is still held stays.
func (r scratchRunner) Remove(ctx context.Context, prefix string) error {
	datasets, err := r.Driver.Datasets.List(ctx)

	// Roots come before volumes.
	for _, dataset := range slices.Sorted(maps.Keys(datasets)) {
		if !strings.HasPrefix(path.Base(dataset), prefix) {
			continue
		}

		if name, isRoot := strings.CutPrefix(dataset, r.RootPrefix); isRoot {
			err = errors.Join(err, r.removeJail(ctx, r.NamePrefix+name, r.Driver.Datasets.Path(dataset)))
		}

		if destroyErr := r.Driver.Datasets.Destroy(ctx, dataset); !errors.Is(destroyErr, driver.ErrHeld) {
			err = errors.Join(err, destroyErr)
		}
	}

	return err
}

func (r scratchRunner) removeJail(ctx context.Context, name, root string) error {
	if err := r.Driver.Jails.Destroy(ctx, name); err != nil && !errors.Is(err, driver.ErrNotFound) {
		return err
	}

	return errors.Join(
		unmountBelow(ctx, r.Driver.Mounts, root),
		r.Driver.Jails.RemoveLimits(ctx, name),
		r.Driver.Jails.Forget(ctx, name),
	)
}
