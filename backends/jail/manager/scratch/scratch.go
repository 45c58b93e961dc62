// Package scratch runs temporary copies of jails, on which backups are tried and dumps are loaded. A copy has no record
// and no link, so its name is all that shows what has to be removed.
package scratch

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
	"github.com/tlspu/keel/backends/jail/manager/mounting"
	"github.com/tlspu/keel/core/wait"
)

// Prefix begins the names of a copy and of its volumes. No document can use it.
const Prefix = "_verify-"

// Document returns a jail like the original, with other volumes and without access to its devices or its files on
// the host.
func Document(original *apijail.Jail) *apijail.Jail {
	name := Prefix + strings.ToLower(rand.Text()[:8])

	document := *original
	document.Metadata.Name = name

	spec := &document.Spec
	spec.Devices = nil
	spec.Volumes = slices.Clone(spec.Volumes)

	if spec.Hostname == "" {
		spec.Hostname = original.Metadata.Name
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

	return &document
}

// A Host runs copies.
type Host struct {
	Driver driver.Driver

	// These precede the name of a jail in the dataset of its root, and in its name for the driver.
	RootPrefix string
	NamePrefix string
}

// CheckProbe fails if the readiness probe of a jail, which may be nil, could not tell whether its copy works.
func (h Host) CheckProbe(jail string, probe *apijail.Probe) error {
	switch {
	case probe == nil:
		return jailapi.Invalid.Errorf("jail %s has no readinessProbe, which would show that a backup works", jail)
	case (probe.Exec == nil || probe.WithImageHealthcheck) && h.Driver.Quarantine.Dialer(driver.Link{}) == nil:
		return jailapi.Invalid.Errorf("jail %s needs an exec readinessProbe to try a backup on %s", jail, h.Driver.OS)
	}

	return nil
}

// CreateVolume creates the dataset for a copy of the original one.
func (h Host) CreateVolume(ctx context.Context, dataset, original string, fill func(dir string) error) error {
	if h.Driver.CreateCopy == nil {
		return h.Driver.Datasets.Create(ctx, dataset, 0, fill)
	}

	return h.Driver.CreateCopy(ctx, dataset, original, fill)
}

// Start creates and starts a jail that has only a loopback interface. Its root has its volumes.
func (h Host) Start(ctx context.Context, config driver.Config, limits driver.Limits, cmd driver.Command) error {
	if err := h.Driver.Jails.Create(ctx, config); err != nil {
		return err
	}

	if err := h.Driver.Jails.SetLimits(ctx, config.Name, limits); err != nil && !errors.Is(err, driver.ErrUnsupported) {
		return err
	}

	if err := h.Driver.Quarantine.EnableLoopback(ctx, config.Name); err != nil {
		return err
	}

	return h.Driver.Jails.Start(ctx, config.Name, cmd)
}

// Stop sends the stop signal, and fails unless the command ends by itself within a minute after its grace period.
func (h Host) Stop(ctx context.Context, j *apijail.Jail) error {
	name := h.NamePrefix + j.Metadata.Name
	grace, _ := j.Spec.StopGracePeriod.Duration() // documents are valid

	if err := h.Driver.Jails.Stop(ctx, name); err != nil {
		return err
	}

	return wait.Poll{Interval: 100 * time.Millisecond, Timeout: grace + time.Minute}.Until(ctx, func() (bool, error) {
		all, err := h.Driver.Jails.List(ctx)

		return !all[name].Alive && all[name].Unknown == "", err
	})
}

// Remove removes everything whose name has a prefix. A dataset that is still held stays.
func (h Host) Remove(ctx context.Context, prefix string) error {
	datasets, err := h.Driver.Datasets.List(ctx)

	// Roots come before volumes.
	for _, dataset := range slices.Sorted(maps.Keys(datasets)) {
		if !strings.HasPrefix(path.Base(dataset), prefix) {
			continue
		}

		if name, isRoot := strings.CutPrefix(dataset, h.RootPrefix); isRoot {
			err = errors.Join(err, h.removeJail(ctx, h.NamePrefix+name, h.Driver.Datasets.Path(dataset)))
		}

		if destroyErr := h.Driver.Datasets.Destroy(ctx, dataset); !errors.Is(destroyErr, driver.ErrHeld) {
			err = errors.Join(err, destroyErr)
		}
	}

	return err
}

func (h Host) removeJail(ctx context.Context, name, root string) error {
	if err := h.Driver.Jails.Destroy(ctx, name); err != nil && !errors.Is(err, driver.ErrNotFound) {
		return err
	}

	return errors.Join(
		mounting.UnmountBelow(ctx, h.Driver.Mounts, root),
		h.Driver.Jails.RemoveLimits(ctx, name),
		h.Driver.Jails.Forget(ctx, name),
	)
}
