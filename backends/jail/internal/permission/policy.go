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
	// Restrict says whose jails need the first four lists. The zero value means RestrictAll.
	Restrict string

	HostPaths    []string // files and directories that may be mounted, with everything below them
	Devices      []string // devices, and directories with everything below them
	Capabilities []string // such as NET_ADMIN
	Sysctls      []string // names, or prefixes that end in *
	Metadata     []string // applications, and jails or Services outside any, that may reach a metadata service
	BackupPaths  []string // directories that may be restic repositories, with everything below them

	// Private are the agent's own directories, without symlinks. Those of the volumes are among them.
	Private []string

	Writable *WritableDirs
}

// The values of the agent's setting restrict.
const (
	RestrictCluster = "cluster" // the jails of a control plane
	RestrictAll     = "all"     // also those that root applies on the host
	RestrictNone    = "none"
)

// Binds reports whether a jail gets only what is on the allow-lists. One without a cluster has come through the
// agent's socket, which no other user than root can open.
func (p Policy) Binds(j *apijail.Jail) bool {
	switch p.Restrict {
	case RestrictNone:
		return false
	case RestrictCluster:
		return j.Metadata.Labels[clusterapi.ClusterLabel] != ""
	default:
		return true
	}
}

// LetsClusterUse reports whether the jails of a control plane may mount a path of the host.
func (p Policy) LetsClusterUse(hostPath string) bool {
	return p.Restrict == RestrictNone || rootfs.CoveredBy(hostPath, p.HostPaths)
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
func (p Policy) CheckSandbox(j *apijail.Jail) error {
	if !p.Binds(j) {
		return nil
	}

	spec := &j.Spec
	if field := spec.UnisolatedField(); field != "" {
		return jailapi.Invalid.Errorf("spec.%s leaves the isolation, which the agent's --restrict=%s forbids: "+
			"remove it, or change that setting", field, cmp.Or(p.Restrict, RestrictAll))
	}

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

// CheckHostPath rejects a file or directory of the host that is missing or not allowed. Another kind of volume is
// accepted, and so is a directory that may be created.
func (p Policy) CheckHostPath(j *apijail.Jail, v apijail.Volume) error {
	path := v.HostPath
	if path == "" {
		return nil
	}

	// Clients cannot use this name, and jails from a control plane have its label.
	agentsOwn := j.Metadata.Name == apijail.IngressJail && len(j.Metadata.Labels) == 0

	if p.Binds(j) && !agentsOwn && !rootfs.CoveredBy(path, p.HostPaths) {
		return jailapi.Invalid.Errorf("hostPath %s is not allowed: add it to the agent's --allow-host-path", path)
	}

	source, err := p.resolve(j, path)
	if err != nil {
		return err
	}

	if err := p.checkVia(v); err != nil {
		return err
	}

	// A jail could plant a symlink there, through which restic would write as root.
	holdsBackups := slices.ContainsFunc(p.BackupPaths, func(dir string) bool { return rootfs.Overlap(source, dir) })
	if holdsBackups && !v.ReadOnly {
		return jailapi.Invalid.Errorf("hostPath %s overlaps the agent's --allow-backup-path: mount it read-only", path)
	}

	if v.Managed && source != path {
		return jailapi.Invalid.Errorf("hostPath %s contains a symlink, and backups go by the path: name %s", path, source)
	}

	return p.checkFileType(j, v, source)
}

func (p Policy) checkFileType(j *apijail.Jail, v apijail.Volume, source string) error {
	info, err := os.Lstat(source)

	switch {
	case errors.Is(err, fs.ErrNotExist) && v.Create && !isDangling(v.HostPath):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return jailapi.Invalid.Errorf("hostPath %s must be an existing directory or file: create it", v.HostPath)
	case err != nil:
		return jailapi.Invalid.Errorf("hostPath %s: %v", v.HostPath, err)
	case info.IsDir():
		return nil
	case v.Managed:
		return jailapi.Invalid.Errorf("hostPath %s is a file, and only a directory can be managed", v.HostPath)
	}

	mayBeSocket := !p.Binds(j) && !IsEngineSocket(source) && !rootfs.CoveredBy(source, p.Private)
	if info.Mode().IsRegular() || (info.Mode().Type() == fs.ModeSocket && mayBeSocket) {
		return nil
	}

	return jailapi.Invalid.Errorf("hostPath %s must be a directory or a regular file", v.HostPath)
}

// isDangling reports whether a symlink in a path leads nowhere, as to a disk that is not mounted.
func isDangling(path string) bool {
	_, err := os.Stat(rootfs.ExistingPart(path))

	return err != nil
}

// IsEngineSocket reports whether a path is that of Docker's or Podman's socket.
func IsEngineSocket(path string) bool {
	return slices.Contains([]string{"docker.sock", "podman.sock"}, filepath.Base(path))
}
