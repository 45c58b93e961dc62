package freebsd

import (
	"context"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
)

// checkSandbox returns ErrUnsupported if the sandbox uses a setting that only Linux supports.
func checkSandbox(s driver.Sandbox) error {
	hasSharedMemory := slices.ContainsFunc(s.Tmpfs, func(t apijail.Tmpfs) bool {
		return t.MountPath == apijail.SharedMemory
	})

	switch {
	case s.NoInit:
		return driver.Unsupported("init", "remove it: a FreeBSD jail has no PID 1")
	case len(s.Capabilities.Add) > 0:
		return driver.Unsupported("securityContext.capabilities.add", "remove it: FreeBSD has spec.parameters instead")
	case len(s.Capabilities.Drop) > 0:
		return driver.Unsupported("securityContext.capabilities.drop", "remove it: FreeBSD has spec.parameters instead")
	case s.NoNewPrivileges:
		return driver.Unsupported("securityContext.allowPrivilegeEscalation", "remove it")
	case s.UserNamespace:
		return driver.Unsupported("hostUsers", "remove it, and turn off the agent's --user-namespaces: "+
			"FreeBSD has no user namespaces")
	case s.HostNetwork:
		return driver.Unsupported("hostNetwork", "remove it, and publish the ports")
	case s.HostPID:
		return driver.Unsupported("hostPID", "remove it")
	case s.Privileged:
		return driver.Unsupported("securityContext.privileged", "remove it")
	case len(s.Groups) > 0:
		return driver.Unsupported("securityContext.supplementalGroups", "remove it, and specify the group together "+
			"with the user")
	case s.Stdin:
		return driver.Unsupported("stdin", "remove it")
	case s.TTY:
		return driver.Unsupported("tty", "remove it")
	case s.ReadOnlyRoot:
		return driver.Unsupported("securityContext.readOnlyRootFilesystem", "remove it")
	case len(s.Sysctls) > 0:
		return driver.Unsupported("securityContext.sysctls", "remove it: root in a FreeBSD jail may run sysctl itself")
	case len(s.Devices) > 0:
		return driver.Unsupported("devices", "name a ruleset in spec.parameters.devfs_ruleset instead")
	case hasSharedMemory:
		return driver.Unsupported("tmpfs",
			"remove "+apijail.SharedMemory+": shared memory has no file system on FreeBSD")
	}

	return nil
}

func (j jails) checkParameters(ctx context.Context, parameters map[string]string) error {
	if ruleset := parameters["devfs_ruleset"]; ruleset != "" {
		return j.checkDevfs(ctx, ruleset)
	}

	return nil
}

// mountTmpfs mounts a tmpfs in a root that no jail uses yet.
func (m mounts) mountTmpfs(ctx context.Context, root string, t apijail.Tmpfs) error {
	err := m.inRoot(root, func(tree *host.Tree) error {
		_, err := tree.Mkdir(t.MountPath, 0o755)
		return err
	})
	if err != nil {
		return err
	}

	target, there, err := m.checkTarget(ctx, driver.Tmpfs, root, t.MountPath)
	if there || err != nil {
		return err
	}

	_, err = m.do(ctx, mountPath, "-t", "tmpfs", "-o", "nosuid,"+driver.TmpfsOptions(t), driver.Tmpfs, target)

	return err
}
