// Package permission has the allow-lists of a jail agent, and checks specs against them. A refusal is
// jailapi.Invalid, and names the setting that would allow it.
package permission

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A Policy is what the operator of a host allows its jails, beyond the default sandbox.
type Policy struct {
	HostPaths    []string // files and directories that may be mounted, with everything below them
	Devices      []string // devices, and directories with everything below them
	Capabilities []string // such as NET_ADMIN
	Sysctls      []string // names, or prefixes that end in *
	Metadata     []string // applications, and jails or Services outside any, that may reach a metadata service
	BackupPaths  []string // directories that may be restic repositories, with everything below them

	// Private are the agent's own directories, without symlinks. A projectDir gives no access to them.
	Private []string

	system string // the directory that has etc and usr; only tests set it
}

// Validate returns an error that names the agent's setting with an invalid entry.
func (p Policy) Validate() error {
	for _, path := range p.HostPaths {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("allow-host-path %q: must be an absolute path", path)
		}
	}

	for _, path := range p.BackupPaths {
		overlaps := func(dir string) bool { return rootfs.Overlap(path, dir) }

		if !filepath.IsAbs(path) || filepath.Clean(path) != path {
			return fmt.Errorf("allow-backup-path %q: must be a clean absolute path", path)
		}

		// A jail could plant a symlink there, through which restic would write as root.
		if slices.ContainsFunc(p.HostPaths, overlaps) {
			return fmt.Errorf("allow-backup-path %q: must not overlap an allow-host-path", path)
		}
	}

	for _, path := range p.Devices {
		if !rootfs.Within(filepath.Clean(path), "/dev") {
			return fmt.Errorf("allow-device %q: must be a path below /dev", path)
		}
	}

	for _, name := range p.Capabilities {
		if !slices.Contains(apijail.KnownCapabilities(), name) {
			return fmt.Errorf("allow-capability %q: must be in upper case and without CAP_, such as NET_ADMIN", name)
		}
	}

	for _, name := range p.Sysctls {
		if !strings.HasPrefix(name, "net.") {
			return fmt.Errorf("allow-sysctl %q: must be a network setting, such as net.ipv4.ip_forward or net.*", name)
		}
	}

	return nil
}

// CheckBackup returns the repository of a backup, and fails if the repository is a local directory that is not allowed.
func (p Policy) CheckBackup(secret string, values apijail.SecretData) (restic.Config, error) {
	config, err := restic.ParseConfig(values)
	if err != nil {
		return config, jailapi.Invalid.Errorf("for a backup, secret %s %v", secret, err)
	}

	path := config.LocalPath()
	if path != "" && !slices.ContainsFunc(p.BackupPaths, func(dir string) bool { return rootfs.Within(path, dir) }) {
		return config, jailapi.Invalid.Errorf(
			"the repository in secret %s is a directory that is not allowed: add it to the agent's --allow-backup-path",
			secret)
	}

	return config, nil
}

// CheckSandbox rejects the capabilities, devices and sysctls that are not allowed.
func (p Policy) CheckSandbox(spec *apijail.Spec) error {
	capabilities := slices.Concat(apijail.DefaultCapabilities(), p.Capabilities)
	for _, name := range spec.SecurityContext.Capabilities.Add {
		if !slices.Contains(capabilities, name) {
			return jailapi.Invalid.Errorf("capability %s is not allowed: add it to the agent's --allow-capability", name)
		}
	}

	for _, device := range spec.Devices {
		if !slices.ContainsFunc(p.Devices, func(dir string) bool { return rootfs.Within(device.HostPath, dir) }) {
			return jailapi.Invalid.Errorf("device %s is not allowed: add it to the agent's --allow-device", device.HostPath)
		}
	}

	for _, sysctl := range spec.SecurityContext.Sysctls {
		if !p.allowsSysctl(sysctl.Name) {
			return jailapi.Invalid.Errorf("sysctl %s is not allowed: add it to the agent's --allow-sysctl", sysctl.Name)
		}
	}

	return nil
}

// AllowsMetadata reports whether a jail may reach the metadata service of a cloud.
func (p Policy) AllowsMetadata(j *apijail.Jail) bool {
	if application := j.Access().Application; application != "" {
		return slices.Contains(p.Metadata, application)
	}

	service := cmp.Or(j.Metadata.Labels[clusterapi.ServiceLabel], j.Metadata.Name)

	return slices.Contains(p.Metadata, service) || slices.Contains(p.Metadata, j.Metadata.Name)
}

func (p Policy) allowsSysctl(name string) bool {
	return slices.ContainsFunc(p.Sysctls, func(pattern string) bool {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")

		return name == pattern || (isPrefix && strings.HasPrefix(name, prefix))
	})
}

// CheckHostPath rejects a file or directory of the host that is not allowed. Symlinks could lead out
// of an allowed directory. Another kind of volume is accepted, and so is a directory that may be created.
func (p Policy) CheckHostPath(j *apijail.Jail, v apijail.Volume) error {
	path := v.HostPath
	if path == "" {
		return nil
	}

	// Clients cannot use this name, and jails from a control plane have its label.
	agentsOwn := j.Metadata.Name == apijail.IngressJail && len(j.Metadata.Labels) == 0

	allowed := slices.ContainsFunc(p.HostPaths, func(dir string) bool { return rootfs.Within(path, dir) })
	if !agentsOwn && !allowed && !p.isInProject(j, path) {
		return jailapi.Invalid.Errorf("hostPath %s is not allowed: add it to the agent's --allow-host-path", path)
	}

	source := p.HostSource(path)

	if v.Create {
		source = rootfs.ExistingPart(source)
	}

	resolved, err := filepath.EvalSymlinks(source)
	if errors.Is(err, fs.ErrNotExist) {
		return jailapi.Invalid.Errorf("hostPath %s must be an existing directory or file: create it", path)
	}
	if err != nil {
		return jailapi.Invalid.Errorf("hostPath %s: %v", path, err)
	}

	if resolved != source {
		return jailapi.Invalid.Errorf("hostPath %s contains a symlink: name the real path", path)
	}

	// A socket, such as Docker's or the agent's, would be root on the host.
	info, err := os.Stat(source)
	if err != nil || (!info.IsDir() && !info.Mode().IsRegular()) {
		return jailapi.Invalid.Errorf("hostPath %s must be a directory or a regular file", path)
	}

	if v.Managed && !info.IsDir() {
		return jailapi.Invalid.Errorf("hostPath %s is a file, and only a directory can be managed", path)
	}

	return nil
}

// isInProject reports whether root has allowed a path by deploying its directory. The operator of a cluster is not
// root on its nodes.
func (p Policy) isInProject(j *apijail.Jail, path string) bool {
	if j.Spec.ProjectDir == "" || j.Metadata.Labels[clusterapi.ClusterLabel] != "" {
		return false
	}

	isReserved := slices.ContainsFunc(slices.Concat(p.Private, p.BackupPaths), func(dir string) bool {
		return rootfs.Overlap(path, dir)
	})

	// HostSource trusts an allowed symlink because no jail can replace it.
	holdsTrustedLink := slices.ContainsFunc(p.HostPaths, func(allowed string) bool {
		return rootfs.Within(allowed, path) && p.isOutOfReach(allowed)
	})

	return rootfs.Within(path, j.Spec.ProjectDir) && !isReserved && !holdsTrustedLink
}

// HostSource returns what is mounted for a hostPath. That is the path itself, unless the operator has
// allowed exactly this symlink to a file, such as /etc/localtime, and no jail could have planted it or
// one that it leads to.
func (p Policy) HostSource(path string) string {
	const maxSymlinks = 8

	if !slices.Contains(p.HostPaths, path) {
		return path
	}

	source := path
	for range maxSymlinks {
		// EvalSymlinks would follow those among the directories without asking.
		dir, err := filepath.EvalSymlinks(filepath.Dir(source))
		if err != nil || dir != filepath.Dir(source) {
			return path
		}

		if info, err := os.Lstat(source); err == nil && info.Mode().IsRegular() {
			return source
		}

		target, err := os.Readlink(source)
		if err != nil || !p.isOutOfReach(source) {
			return path
		}

		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(source), target)
		}

		source = filepath.Clean(target)
	}

	return path
}

// isOutOfReach reports whether a path belongs to the system, and so lies neither in a volume nor in a
// directory that a jail may mount.
func (p Policy) isOutOfReach(path string) bool {
	inAllowedDirectory := slices.ContainsFunc(p.HostPaths, func(dir string) bool {
		return dir != path && rootfs.Within(path, dir)
	})

	clean := filepath.Clean(path)
	inSystem := rootfs.Within(clean, p.system+"/etc") || rootfs.Within(clean, p.system+"/usr")

	return inSystem && !inAllowedDirectory
}
