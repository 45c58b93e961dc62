package recovery

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// isolate turns an application into its drill, which can neither reach the outside nor be taken for the original.
func isolate(b *bundle.Bundle) {
	b.Ingresses = nil
	b.HasTimer = false
	b.HasAlerts = false

	b.Jails = slices.DeleteFunc(b.Jails, func(jail *apijail.Jail) bool {
		needsHost := jail.Spec.UnisolatedField() != "" || len(jail.Spec.Devices) > 0
		if needsHost {
			b.LeaveOut("jail " + jail.Metadata.Name + ", which needs devices, privileges or namespaces of the host")
		}

		return needsHost
	})

	isLeftOut := func(dependency apijail.Dependency) bool {
		return !slices.ContainsFunc(b.Jails, func(jail *apijail.Jail) bool { return jail.Metadata.Name == dependency.Name })
	}

	for _, jail := range b.Jails {
		jail.Metadata.Labels[apijail.DrillLabel] = "true"

		spec := &jail.Spec
		spec.Ports = nil
		spec.Update = nil
		spec.DependsOn = slices.DeleteFunc(spec.DependsOn, isLeftOut)

		// Other applications of this host may be on the networks that the original joins.
		spec.Network.Networks = []string{b.Application + ".drill"}
		spec.Network.InternalNetworks = spec.Network.Networks
		spec.Network.AllowFrom = nil

		// A directory that the recovery does not create may be shared with the original, as an NFS mount is.
		for i, v := range spec.Volumes {
			if v.HostPath != "" && !v.ReadOnly && !v.Backup.IsSet() && !rootfs.Within(v.HostPath, b.Directory) {
				spec.Volumes[i] = apijail.Volume{Name: v.Name, MountPath: v.MountPath}
			}
		}
	}
}
