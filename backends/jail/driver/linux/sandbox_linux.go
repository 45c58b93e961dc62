package linux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/apparmor"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
)

// admit returns an error if a jail with this sandbox could not start on this host.
func (s *system) admit(ctx context.Context, sandbox driver.Sandbox) error {
	// Either runtime will do. The test of crun is left to the first start, because a request has no time for it.
	_, err := s.prepareHost(ctx, crun)
	if err != nil {
		_, err = s.prepareHost(ctx, runc)
	}
	if err != nil {
		return err
	}

	return s.checkSandbox(ctx, sandbox)
}

// prepareHost checks that the host has what every jail needs, loads the AppArmor profile, and returns the name of the
// OCI runtime. A jail that exists passes its own runtime, and a new one "". It does not change any jail.
func (s *system) prepareHost(ctx context.Context, own string) (runtime string, err error) {
	if _, err := findProgram("catatonit", "catatonit"); err != nil {
		return "", err
	}

	if err := s.cgroups.check(); err != nil {
		return "", err
	}

	if _, err := apparmor.EnsureProfile(); err != nil {
		return "", err
	}

	return s.chooseRuntime(ctx, cmp.Or(own, s.TestedRuntime))
}

// checkSandbox rejects a sandbox with a tmpfs in /proc or /sys, with a device that the host lacks, or with a user
// namespace that would not work.
func (s *system) checkSandbox(ctx context.Context, sandbox driver.Sandbox) error {
	for _, tmpfs := range sandbox.Tmpfs {
		if dir := kernelDirectory(tmpfs.MountPath); dir != "" {
			return driver.Unsupported("tmpfs", "choose a mountPath outside "+dir)
		}
	}

	if _, _, err := hostDevices(sandbox.Devices); err != nil {
		return err
	}

	return users{s}.check(ctx, sandbox)
}

// kernelDirectory returns "/proc" or "/sys" if a path in a jail is inside that directory, and otherwise "".
func kernelDirectory(path string) string {
	for _, dir := range []string{"/proc", "/sys"} {
		if strings.HasPrefix(path+"/", dir+"/") {
			return dir
		}
	}

	return ""
}

func capabilities(sandbox driver.Sandbox) *specs.LinuxCapabilities {
	granted := sandbox.Capabilities.Effective()
	if sandbox.Privileged {
		granted = grantableCapabilities()
	}

	var names []string
	for _, name := range granted {
		names = append(names, "CAP_"+name)
	}

	return &specs.LinuxCapabilities{Bounding: names, Effective: names, Permitted: names}
}

func sysctls(s driver.Sandbox) map[string]string {
	all := map[string]string{
		"net.ipv4.ip_unprivileged_port_start": "0",
		"net.ipv4.ping_group_range":           fmt.Sprint(0, userns.LastGID()),
	}

	if s.UserNamespace {
		all["net.ipv4.ping_group_range"] = fmt.Sprint(0, userns.Size-1)
	}

	for _, sysctl := range s.Sysctls {
		all[sysctl.Name] = sysctl.Value
	}

	return all
}

// hostDevices returns the device nodes to create in a jail, and the cgroup rules that allow only those devices. A
// device's major and minor numbers can change when it is plugged in again, so they are read at each start.
func hostDevices(declared []apijail.Device) ([]specs.LinuxDevice, []specs.LinuxDeviceCgroup, error) {
	var nodes []specs.LinuxDevice
	rules := []specs.LinuxDeviceCgroup{{Allow: false, Access: "rwm"}}

	for _, device := range declared {
		found, err := findDevices(device.HostPath, device.Path())
		if err != nil {
			return nil, nil, fmt.Errorf("spec.devices: %w", err)
		}

		access := "rw"
		if device.ReadOnly {
			access = "r"
		}

		for _, node := range found {
			nodes = append(nodes, node)

			rules = append(rules, specs.LinuxDeviceCgroup{
				Allow:  true,
				Type:   node.Type,
				Major:  new(node.Major),
				Minor:  new(node.Minor),
				Access: access,
			})
		}
	}

	return nodes, rules, nil
}

// findDevices describes the device at hostPath, or all devices below hostPath if it is a directory.
func findDevices(hostPath, jailPath string) ([]specs.LinuxDevice, error) {
	_, err := os.ReadDir(hostPath + "/") // the trailing slash keeps a device from being opened
	if errors.Is(err, unix.ENOTDIR) {
		node, err := describeDevice(hostPath, jailPath)
		return []specs.LinuxDevice{node}, err
	}

	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("this host has no %s: plug it in, or load its kernel module", hostPath)
	}
	if err != nil {
		return nil, err
	}

	nodes := devicesBelow(hostPath, jailPath)
	if len(nodes) == 0 {
		return nil, fmt.Errorf("%s contains no device", hostPath)
	}

	return nodes, nil
}

func describeDevice(hostPath, jailPath string) (specs.LinuxDevice, error) {
	var st unix.Stat_t
	if err := unix.Stat(hostPath, &st); err != nil {
		return specs.LinuxDevice{}, fmt.Errorf("%s: %w", hostPath, err)
	}

	node := specs.LinuxDevice{
		Path:     jailPath,
		Major:    int64(unix.Major(st.Rdev)),
		Minor:    int64(unix.Minor(st.Rdev)),
		FileMode: new(fs.FileMode(st.Mode).Perm()),
		UID:      new(st.Uid),
		GID:      new(st.Gid),
	}

	switch st.Mode & unix.S_IFMT {
	case unix.S_IFCHR:
		node.Type = "c"
	case unix.S_IFBLK:
		node.Type = "b"
	default:
		return node, fmt.Errorf("%s is not a device", hostPath)
	}

	return node, nil
}

// tmpfs returns the host path at which the driver mounts the i-th tmpfs of the named jail. Mounting
// is not left to runc, because runc before 1.1.8 overrides the declared permissions with those of
// the image's directory.
func (j jails) tmpfs(name string, i int) string {
	return j.dir(name) + "/tmpfs" + strconv.Itoa(i)
}

// renewTmpfs replaces each tmpfs of a jail with a new, empty one.
func (j jails) renewTmpfs(name string, b bundle) error {
	j.unmountTmpfs(name)

	for i, tmpfs := range b.Sandbox.Tmpfs {
		dir := j.tmpfs(name, i)
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}

		options := fmt.Sprintf("%s,uid=%d,gid=%[2]d", driver.TmpfsOptions(tmpfs), b.IDs)

		err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options)
		if err != nil {
			return fmt.Errorf("mount the tmpfs for %s: %w", tmpfs.MountPath, err)
		}
	}

	return nil
}

func (j jails) unmountTmpfs(name string) {
	dirs, _ := filepath.Glob(j.dir(name) + "/tmpfs*") // the pattern is valid
	for _, dir := range dirs {
		_ = unix.Unmount(dir, unix.MNT_DETACH) // it may not be mounted
	}
}
