package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/volume"
)

// CheckDeparture returns why the volumes of a move, or their jails, cannot leave this host.
func (m *Manager) CheckDeparture(ctx context.Context, move volume.Move) error {
	if err := m.Volumes.Guard.CheckUnfenced(move.Volumes); err != nil {
		return err
	}

	if err := m.Volumes.Moves.CheckSnapshots(ctx, move); err != nil {
		return err
	}

	for _, record := range m.registry.records() {
		isMoving := func(volume string) bool { return slices.Contains(move.Volumes, volume) }
		if !slices.ContainsFunc(record.managedVolumes(), isMoving) {
			continue
		}

		// The other node would start the assigned version, without a trial.
		switch {
		case record.Phase == Stopped:
			return fmt.Errorf("jail %s is stopped, and would start on the other node: run keel start %[1]s first",
				record.name())
		case record.Trial != nil || record.Next != nil:
			return fmt.Errorf("jail %s is being updated: try again afterwards", record.name())
		case record.FailedUpdate != "":
			return fmt.Errorf("jail %s has rolled an update back: apply a version that works first", record.name())
		}

		if err := m.options.checkRootHasNoData(ctx, record); err != nil {
			return err
		}
	}

	return nil
}

// CheckArrival returns why this host would not admit a jail, as far as that is known without its image.
func (m *Manager) CheckArrival(j *apijail.Jail) error {
	err := errors.Join(m.options.Allowed.CheckSandbox(clusterJail(j.Metadata.Name, j.Spec)), m.options.checkPorts(j.Spec.Ports))
	if err != nil {
		return fmt.Errorf("jail %s: %w", j.Metadata.Name, err)
	}

	return nil
}

// clusterJail returns a jail that has only the permissions of a control plane.
func clusterJail(name string, spec apijail.Spec) *apijail.Jail {
	labels := map[string]string{clusterapi.ClusterLabel: "any"}

	return &apijail.Jail{Metadata: apijail.Metadata{Name: name, Labels: labels}, Spec: spec}
}

// CheckPreparation returns why this node could not run a spec of its cluster. The ports that jails have are for the
// control plane to evaluate.
func (m *Manager) CheckPreparation(ctx context.Context, name string, spec apijail.Spec) error {
	j := clusterJail(name, spec)

	if err := m.Volumes.Owners.Check(ctx, jailapi.ClusterOwner, Record{Spec: j}.managedVolumes()...); err != nil {
		return err
	}

	for _, v := range spec.Volumes {
		if err := m.options.Allowed.CheckHostPath(j, v); err != nil {
			return err
		}
	}

	for _, other := range m.registry.records() {
		j.Spec.Ports = slices.DeleteFunc(j.Spec.Ports, func(port apijail.Port) bool {
			return slices.ContainsFunc(other.Spec.Spec.Ports, port.Conflicts)
		})
	}

	return m.CheckArrival(j)
}

// checkRootHasNoData refuses a jail that has data in a VOLUME of its image which is not in a volume, or could
// have by the time that its root is destroyed. A program such as Redis writes its first file while it stops.
func (o *Options) checkRootHasNoData(ctx context.Context, record Record) error {
	const remedy = "declare a volume or a tmpfs at that path first"

	for _, dir := range record.workload().InRoot(imageVolumes(record)) {
		file, err := o.findWritten(ctx, record, dir, nil)
		hasRemedy := apijail.CheckMountPath(dir) == nil // not below /dev, for example

		switch {
		case err != nil:
			return err
		case file != "":
			return fmt.Errorf("jail %s would lose its data in %s, a VOLUME of the image (such as %q): %s",
				record.name(), dir, file, remedy)
		case hasRemedy && !record.Spec.Spec.SecurityContext.ReadOnlyRootFilesystem:
			return fmt.Errorf("jail %s would lose what it writes to %s, a VOLUME of the image: %s", record.name(), dir, remedy)
		}
	}

	return nil
}
