// Package permission decides what a jail may use of its host. A [Policy] holds the allow-lists of a jail agent, and
// checks specs against them. A refusal is a jailapi.Invalid error that names the setting which would allow the request.
// [WritableDirs] records where jails could write, so that Keel does not follow a symlink that a jail has planted.
//
// The agent's jail and volume managers enforce the Policy. The CLI uses [HostAccess] and [WritableAbove].
package permission

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A Policy is what the operator of a host allows its jails, beyond the default sandbox.
type Policy struct {
	// Restrict selects the jails to which HostPaths, Devices, Capabilities, Sysctls and Parameters apply, and the
	// Ingresses to which Backends applies. The zero value means RestrictAll.
	Restrict string

	HostPaths    []string // files and directories that may be mounted, with everything below them
	Devices      []string // devices, and directories with everything below them
	Capabilities []string // such as NET_ADMIN
	Sysctls      []string // names, or prefixes that end in *
	Parameters   []string // FreeBSD's jail parameters with their values, such as devfs_ruleset=5
	Metadata     []string // applications, and jails or Services outside any, that may reach a metadata service
	Backends     []string // what an Ingress may use as backend.address: addresses or networks, each with an optional port
	BackupPaths  []string // directories that may be restic repositories, with everything below them

	// Private lists the agent's own directories, including those that hold the volumes, with symlinks resolved.
	Private []string

	Writable *WritableDirs
}

// The values of the agent's --restrict setting, which selects the jails that the allow-lists apply to.
const (
	RestrictCluster = "cluster" // only the jails that a control plane assigns
	RestrictAll     = "all"     // also the jails that root applies on the host
	RestrictNone    = "none"
)

// Binds reports whether the policy's allow-lists for capabilities, devices and paths apply to j.
// With RestrictCluster, they apply only to jails that a control plane has assigned. Other jails are
// trusted then, because only the host's root user can create them.
func (p Policy) Binds(j *apijail.Jail) bool {
	return p.restricts(j.Metadata.Labels[clusterapi.ClusterLabel] != "")
}

func (p Policy) restricts(isFromCluster bool) bool {
	switch p.Restrict {
	case RestrictNone:
		return false
	case RestrictCluster:
		return isFromCluster
	default:
		return true
	}
}

// isNginx reports whether j is the agent's own ingress jail, or its surge replica. No other jail can pass for those:
// clients can use neither the name nor the label, and jails from a control plane always carry another label.
func isNginx(j *apijail.Jail) bool {
	labels := j.Metadata.Labels
	isSurge := len(labels) == 1 && labels[apijail.SurgeLabel] == apijail.IngressJail

	return isSurge || (len(labels) == 0 && j.Metadata.Name == apijail.IngressJail)
}

// LetsClusterUse reports whether the jails of a control plane may mount a path of the host.
func (p Policy) LetsClusterUse(hostPath string) bool {
	return p.Restrict == RestrictNone || rootfs.CoveredBy(hostPath, p.HostPaths)
}

// Validate checks the entries of the allow-lists. The error names the agent's setting that has an invalid entry.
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

		// A jail could plant a symlink in the repository, and restic would then write through it as root.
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

	for _, entry := range p.Backends {
		if _, _, err := parseBackend(entry); err != nil {
			return fmt.Errorf("allow-backend %q: %w", entry, err)
		}
	}

	for _, name := range p.Sysctls {
		if !strings.HasPrefix(name, "net.") {
			return fmt.Errorf("allow-sysctl %q: must be a network setting, such as net.ipv4.ip_forward or net.*", name)
		}
	}

	for _, entry := range p.Parameters {
		name, value, _ := strings.Cut(entry, "=")
		ruleset, _ := strconv.ParseUint(value, 10, 16)

		if entry != memoryLocking && (name != "devfs_ruleset" || ruleset == 0) {
			return fmt.Errorf("allow-parameter %q: must be %s, or a ruleset such as devfs_ruleset=5", entry, memoryLocking)
		}
	}

	return nil
}

// CheckBackup parses the restic configuration in the values of a backup's Secret. It fails if the repository is a local
// directory outside BackupPaths. The Secret's name is only used in error messages.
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

// CheckSandbox returns an error if the allow-lists apply to a jail, and the jail asks for a capability, device,
// sysctl or parameter that they do not list. It also rejects fields that give up the isolation, such as hostNetwork.
func (p Policy) CheckSandbox(j *apijail.Jail) error {
	if !p.Binds(j) || isNginx(j) {
		return nil
	}

	spec := &j.Spec
	if field := spec.UnisolatedField(); field != "" {
		return jailapi.Invalid.Errorf("spec.%s disables the isolation from the host, which the agent's --restrict=%s "+
			"forbids: remove it, or change that setting", field, cmp.Or(p.Restrict, RestrictAll))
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

	for _, parameter := range privilegedParameters(spec) {
		if !slices.Contains(p.Parameters, parameter) {
			return jailapi.Invalid.Errorf("parameter %s is not allowed: add it to the agent's --allow-parameter", parameter)
		}
	}

	return nil
}

// memoryLocking is the jail parameter that lets a jail's processes lock memory, which the host then cannot reclaim.
const memoryLocking = "allow.mlock=true"

// privilegedParameters returns the FreeBSD parameters that give a jail more of the host than the defaults, as
// NAME=VALUE. Any ruleset but the default may show the host's disks.
func privilegedParameters(spec *apijail.Spec) (parameters []string) {
	if spec.Parameters["allow.mlock"] == "true" {
		parameters = append(parameters, memoryLocking)
	}

	if ruleset := spec.Parameters["devfs_ruleset"]; ruleset != "" && ruleset != apijail.DefaultDevfsRuleset {
		parameters = append(parameters, "devfs_ruleset="+ruleset)
	}

	return parameters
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

// CheckHostPath returns an error if a volume's hostPath is not allowed, is unsafe to mount, or does not exist. It
// accepts a missing directory if the volume asks for it to be created, and any volume without a hostPath.
func (p Policy) CheckHostPath(j *apijail.Jail, v apijail.Volume) error {
	path := v.HostPath
	if path == "" {
		return nil
	}

	if p.Binds(j) && !isNginx(j) && !rootfs.CoveredBy(path, p.HostPaths) {
		return jailapi.Invalid.Errorf("hostPath %s is not allowed: add it to the agent's --allow-host-path", path)
	}

	source, err := p.resolve(j, path)
	if err != nil {
		return err
	}

	if err := p.checkVia(v); err != nil {
		return err
	}

	// A jail could plant a symlink in the repository, and restic would then write through it as root.
	holdsBackups := slices.ContainsFunc(p.BackupPaths, func(dir string) bool { return rootfs.Overlap(source, dir) })
	if holdsBackups && !v.ReadOnly {
		return jailapi.Invalid.Errorf("hostPath %s overlaps the agent's --allow-backup-path: mount it read-only", path)
	}

	if v.Managed && source != path {
		return jailapi.Invalid.Errorf("hostPath %s contains a symlink, but backups identify a directory by its "+
			"real path: use %s instead", path, source)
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

// isDangling reports whether a path contains a symlink whose target is missing, for example because a disk is not
// mounted.
func isDangling(path string) bool {
	_, err := os.Stat(rootfs.ExistingPart(path))

	return err != nil
}

// IsEngineSocket reports whether a path names Docker's or Podman's socket, judging by the file name alone.
func IsEngineSocket(path string) bool {
	return slices.Contains([]string{"docker.sock", "podman.sock"}, filepath.Base(path))
}
