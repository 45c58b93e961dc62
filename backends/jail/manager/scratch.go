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

// scratchPrefix begins the names of the temporary jails and volumes in which backups are tested.
// Users cannot choose such a name.
const scratchPrefix = "_verify-"

// scratchDocument returns the document for a temporary copy of a jail. The copy has a random name and its own volumes.
// It is not privileged, and gets neither devices nor the host's network or PID namespace. Host paths that are not
// managed are mounted read-only.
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

	// The copy has only a loopback interface, and its host name must resolve to an address that the copy has.
	spec.Network.Address = "127.0.0.1/8"

	return &document
}

// A scratchRunner runs temporary copies of jails, on which backups are verified and dumps are loaded. A copy has no
// record and no network link, so the remains of a copy can be found only by their names.
type scratchRunner struct {
	Driver driver.Driver

	// RootPrefix followed by a jail's name is the jail's root dataset. NamePrefix followed by the name is the name that
	// the driver uses for the jail.
	RootPrefix string
	NamePrefix string
}

// CheckProbe returns an error if a jail's readiness probe cannot be used to test a backup in a
// temporary, isolated copy of the jail. That is the case if probe is nil, or if it needs a network
// connection that this driver cannot make to an isolated jail.
func (r scratchRunner) CheckProbe(jail string, probe *apijail.Probe) error {
	switch {
	case probe == nil:
		return jailapi.Invalid.Errorf("jail %s has no readinessProbe, which Keel needs to check that a backup works: "+
			"add one to the jail", jail)
	case (probe.Exec == nil || probe.WithImageHealthcheck) && r.Driver.Quarantine.Dialer(driver.Link{}) == nil:
		return jailapi.Invalid.Errorf("jail %s needs an exec readinessProbe to test a backup on %s", jail, r.Driver.OS)
	}

	return nil
}

// CreateVolume creates a dataset for a temporary copy of a jail, as a stand-in for the original dataset. It calls the
// fill function to write the content.
func (r scratchRunner) CreateVolume(ctx context.Context, dataset, original string, fill func(dir string) error) error {
	if r.Driver.CreateCopy == nil {
		return r.Driver.Datasets.Create(ctx, dataset, 0, fill)
	}

	return r.Driver.CreateCopy(ctx, dataset, original, fill)
}

// Start creates and starts a jail that has only a loopback interface. The volumes must already be mounted in its root.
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

// Stop sends the stop signal, and waits for the command to exit. It fails if the command is still running a minute
// after its grace period.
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

// Remove removes all jails, roots and volumes whose names begin with prefix. It skips a dataset that cannot be
// destroyed yet because something still holds it.
func (r scratchRunner) Remove(ctx context.Context, prefix string) error {
	datasets, err := r.Driver.Datasets.List(ctx)

	// In sorted order, the roots come before the volumes, so each volume is unmounted before it is destroyed.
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
