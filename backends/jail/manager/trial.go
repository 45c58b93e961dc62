package manager

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// ReachesIsolated reports whether a network probe can reach a jail during its trial.
func (o *Options) ReachesIsolated() bool { return o.Driver.Quarantine.Dialer(driver.Link{}) != nil }

// checkTrial returns an error if wanted sets spec.updateTrial, but the update cannot be tested
// safely. Either the readiness probe could not reach the isolated jail on this system, or the
// update changes which volumes are mounted where, which cannot be rolled back.
func (a *admitter) checkTrial(old, wanted record.Record) error {
	spec := &wanted.Spec.Spec
	if spec.UpdateTrial == nil {
		return nil
	}

	probe := wanted.Workload().ReadinessProbe()
	if probe == nil {
		return jailapi.Invalid.Errorf("spec.updateTrial: image %s has no HEALTHCHECK, which would decide whether the new "+
			"version works: declare a readinessProbe (in a Compose file, a healthcheck)", spec.Image)
	}

	if probe.Exec == nil && !a.options.ReachesIsolated() {
		return jailapi.Invalid.Errorf("spec.updateTrial: a jail has no network during a trial on %s: use an exec readinessProbe",
			a.options.Driver.OS)
	}

	sameMount := func(a, b apijail.Volume) bool {
		return a.Name == b.Name && a.MountPath == b.MountPath && a.HostPath == b.HostPath && (a.Managed == b.Managed || b.Library)
	}

	isTrial := old.Spec != nil && wanted.AsksForTrial(old)
	if isTrial && !slices.EqualFunc(old.Spec.Spec.Volumes, spec.Volumes, sameMount) {
		return jailapi.Invalid.Errorf("spec.updateTrial: a change of the volumes cannot be rolled back: " +
			"change the volumes in a separate update, without updateTrial")
	}

	return nil
}

// planFirstTrial gives a new jail with spec.updateTrial a trial if its volumes already exist, because the new version
// may not understand the old data. The trial is skipped if the same version used those volumes last. In a cluster, it
// is also skipped if the last version is unknown, because such volumes have moved here with the jail.
func (a *admitter) planFirstTrial(l *listing, wanted record.Record) (record.Record, error) {
	if wanted.Spec.Spec.UpdateTrial == nil {
		return wanted, nil
	}

	existing := a.options.existingVolumes(wanted, l.datasets.value)

	for _, name := range existing {
		version, err := volume.LastVersion(a.options.Store.files, name)
		if err != nil {
			return wanted, err
		}

		hasMoved := version == "" && !wanted.IsStandalone()
		if version != wanted.Workload().Version() && !hasMoved && slices.Contains(wanted.SnapshotVolumes(), name) {
			wanted.UsedVolumes = existing

			return wanted.WithFirstTrial(), nil
		}
	}

	return wanted, l.datasets.err
}
