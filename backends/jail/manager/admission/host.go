// Package admission has the rules by which an agent accepts or refuses the spec of a jail: what this host can run and
// allows, and what two jails cannot both have. The rules change nothing and keep no state. Package manager applies
// them to each request, and holds the lock that keeps two requests from taking the same address or port.
package admission

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/volume"
)

// A Host is what the rules know about the machine and its agent.
type Host struct {
	Driver  driver.Driver
	Pool    string
	Subnet  netip.Prefix
	Allowed permission.Policy
}

// CheckSpec rejects a spec that this agent cannot run, or that needs access which the host's operator has not allowed,
// such as a capability or a host path.
func (h Host) CheckSpec(ctx context.Context, wanted record.Record, sandbox driver.Sandbox) error {
	spec := &wanted.Spec.Spec
	if argv := wanted.Workload().Command().Argv; len(argv) == 0 || argv[0] == "" {
		return jailapi.Invalid.Errorf("image %s has no default command: set spec.command", spec.Image)
	}

	if len(spec.Parameters) > 0 && h.Driver.OS == "linux" {
		return jailapi.Invalid.Errorf(
			"spec.parameters only apply to FreeBSD: remove them, or in a Compose file remove the annotations; " +
				"a Linux jail has its own System V IPC")
	}

	needsLinux := slices.IndexFunc(spec.Ports, func(port apijail.Port) bool { return !port.IsPortable() })
	if needsLinux >= 0 && h.Driver.OS == "freebsd" {
		return jailapi.Invalid.Errorf("spec.ports: hostIP %s only works on Linux: for a private port, use the "+
			"address of the jail's bridge, such as %s", spec.Ports[needsLinux].HostIP, apijail.Gateway(h.Subnet).Addr())
	}

	if len(spec.ExtraMounts) > 0 && h.Driver.OS == "freebsd" {
		return jailapi.Invalid.Errorf("spec.extraMounts: only Linux can mount a volume at two paths: use two volumes")
	}

	if path := unusualPath(spec); path != "" && h.Driver.OS == "freebsd" {
		return jailapi.Invalid.Errorf("%q can only be mounted on Linux: use a path of letters, digits and /-._", path)
	}

	for _, v := range spec.Mounts() {
		if h.Driver.OS == "linux" && rootfs.CoveredBy(v.MountPath, []string{"/proc", "/sys"}) {
			return jailapi.Invalid.Errorf("spec.volumes: a jail has its own %s: mount the volume elsewhere, "+
				"such as at /host%[1]s", v.MountPath)
		}
	}

	if field := spec.SingleHostField(); field != "" && wanted.Owner() == jailapi.ClusterOwner {
		return jailapi.Invalid.Errorf("spec.%s only applies to a single host: remove it", field)
	}

	if len(spec.NodeSelector) > 0 {
		return jailapi.Invalid.Errorf("spec.nodeSelector only applies to a cluster: remove it, or use --context-file")
	}

	for _, volume := range spec.Volumes {
		if err := h.Allowed.CheckHostPath(wanted.Spec, volume); err != nil {
			return err
		}
	}

	if err := h.Allowed.CheckSandbox(wanted.Spec); err != nil {
		return err
	}

	if check := h.Driver.CheckParameters; check != nil {
		if err := check(ctx, spec.Parameters); err != nil {
			return jailapi.Invalid.Errorf("spec.parameters: %v", err)
		}
	}

	if check := h.Driver.CheckSandbox; check != nil {
		if err := check(ctx, sandbox); err != nil {
			return jailapi.Invalid.Errorf("%v", err)
		}
	}

	return nil
}

// unusualPath returns the first mount path or host path that would be ambiguous in the output of FreeBSD's mount(8). It
// returns "" if there is none.
func unusualPath(spec *apijail.Spec) string {
	paths := spec.MountPaths()
	for _, v := range spec.Volumes {
		paths = append(paths, v.HostPath)
	}

	return cmp.Or(slices.DeleteFunc(paths, apijail.IsPlainPath)...)
}

// CheckUsers rejects a spec that names a user or group which the jail's existing root lacks. Without this check, the
// running command would be stopped for an update that cannot start.
func CheckUsers(root string, wanted record.Record) error {
	if _, err := rootfs.LookupUser(root, "root"); err != nil {
		return nil // no accounts to check yet; the start reports an unknown account
	}

	if err := wanted.Workload().CheckAccounts(root); err != nil {
		return jailapi.Invalid.Errorf("%v", err)
	}

	return nil
}

// CheckSpace returns an error if a jail's new volumes exceed the pool's free space. It ignores a failed query, which
// the jail's worker reports later.
func (h Host) CheckSpace(ctx context.Context, datasets map[string]driver.Dataset, j *apijail.Jail) error {
	requested := 0.0 // a sum of int64 could overflow
	for _, v := range j.Spec.Volumes {
		_, exists := datasets[volume.Dataset(h.Pool, v.Name)]
		if !exists && v.HostPath == "" {
			size, _ := v.Size.Bytes() // requests are valid
			requested += float64(size)
		}
	}

	if requested == 0 {
		return nil
	}

	free, err := h.Driver.Datasets.Free(ctx)
	if err != nil || requested <= float64(free) {
		return nil
	}

	return driver.ErrNoSpace.Withf(
		"spec.volumes: new volumes need %.1fG, and pool %s has %.1fG free: declare smaller volumes, or free some space",
		requested/(1<<30), h.Pool, float64(free)/(1<<30))
}
