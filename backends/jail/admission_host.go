package jail

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/rootfs"
)

// checkSpec rejects what this agent cannot or may not run.
func (a *admission) checkSpec(wanted Record) error {
	spec := &wanted.Spec.Spec
	if argv := wanted.command().Argv; len(argv) == 0 || argv[0] == "" {
		return refuse(ErrInvalid, "image %s has no default command: set spec.command", spec.Image)
	}

	if len(spec.Parameters) > 0 && a.options.Driver.OS == "linux" {
		return refuse(ErrInvalid,
			"spec.parameters only apply to FreeBSD: remove them; a Linux jail has its own System V IPC")
	}

	for _, volume := range spec.Volumes {
		if err := a.options.checkHostPath(wanted.Spec, volume.HostPath); err != nil {
			return err
		}
	}

	return nil
}

// checkHostPath rejects a host directory that the agent does not allow. Symlinks could lead out
// of an allowed directory. An empty path is accepted.
func (o *Options) checkHostPath(j *apijail.Jail, path string) error {
	if path == "" {
		return nil
	}

	// Clients cannot use this name, and jails from a control plane have its label.
	agentsOwn := j.Metadata.Name == apijail.IngressJail && len(j.Metadata.Labels) == 0

	allowed := slices.ContainsFunc(o.HostPaths, func(dir string) bool {
		return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
	})

	if !agentsOwn && !allowed {
		return refuse(ErrInvalid, "hostPath %s is not allowed: add it to the agent's --allow-host-path", path)
	}

	resolved, err := filepath.EvalSymlinks(path + "/")
	if err != nil {
		return refuse(ErrInvalid, "hostPath %s must be an existing directory: %v", path, err)
	}

	if resolved != path {
		return refuse(ErrInvalid, "hostPath %s contains a symlink: name the real directory", path)
	}

	return nil
}

// checkUsers rejects accounts that an existing root lacks, before the workload is stopped for them.
func (a *admission) checkUsers(old, wanted Record) error {
	root := a.options.Driver.Datasets.Path(rootDataset(a.options.Pool, old.rootName()))
	if _, err := rootfs.LookupUser(root, "root"); err != nil || a.options.Driver.OS == "" {
		return nil //nolint:nilerr // there are no accounts to check yet; the start reports an unknown one
	}

	users := []string{wanted.Spec.Spec.User}
	for _, file := range wanted.Spec.Spec.Files {
		users = append(users, file.Owner)
	}

	for _, user := range users {
		if _, err := rootfs.LookupUser(root, user); err != nil {
			return refuse(ErrInvalid, "%v", err)
		}
	}

	return nil
}

// checkSpace returns an error if a jail's new volumes exceed the pool's free space. A client is
// waiting, so query errors are left for the jail's worker to report.
func (a *admission) checkSpace(ctx context.Context, l *listing, j *apijail.Jail) error {
	if l.datasets.err != nil {
		return nil
	}

	requested := 0.0 // a sum of int64 could overflow
	for _, volume := range j.Spec.Volumes {
		_, exists := l.datasets.value[volumeDataset(a.options.Pool, volume.Name)]
		if !exists && volume.HostPath == "" {
			size, _ := volume.Size.Bytes() // requests are valid
			requested += float64(size)
		}
	}

	if requested == 0 {
		return nil
	}

	free, err := a.options.Driver.Datasets.Free(ctx)
	if err != nil || requested <= float64(free) {
		return nil
	}

	return refuse(driver.ErrNoSpace,
		"spec.volumes: new volumes need %.1fG, and pool %s has %.1fG free: declare smaller ones, or free space",
		requested/(1<<30), a.options.Pool, float64(free)/(1<<30))
}
