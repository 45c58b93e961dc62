package linux

import (
	"io/fs"
	"path/filepath"
	"slices"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
)

// liftIsolation applies the sandbox's HostNetwork, HostPID and Privileged settings to a container. They work like
// network_mode: host, pid: host and privileged in Docker.
func liftIsolation(spec *specs.Spec, sandbox driver.Sandbox) {
	isOfHost := map[specs.LinuxNamespaceType]bool{
		specs.NetworkNamespace: sandbox.HostNetwork,
		specs.PIDNamespace:     sandbox.HostPID,
	}

	linux := spec.Linux
	linux.Namespaces = slices.DeleteFunc(linux.Namespaces, func(ns specs.LinuxNamespace) bool { return isOfHost[ns.Type] })

	if sandbox.HostNetwork {
		linux.Sysctl = nil
	}

	if !sandbox.Privileged {
		return
	}

	linux.Seccomp = nil
	linux.MaskedPaths = nil
	linux.ReadonlyPaths = nil
	linux.Resources.Devices = []specs.LinuxDeviceCgroup{{Allow: true, Access: "rwm"}}

	for _, node := range devicesBelow("/dev", "/dev") {
		isDeclared := func(declared specs.LinuxDevice) bool { return declared.Path == node.Path }
		if !slices.ContainsFunc(linux.Devices, isDeclared) {
			linux.Devices = append(linux.Devices, node)
		}
	}

	for i, mount := range spec.Mounts {
		if mount.Type == "cgroup" || (mount.Type == "sysfs" && !userns.IsNested()) {
			spec.Mounts[i].Options = slices.DeleteFunc(mount.Options, func(option string) bool { return option == "ro" })
		}
	}
}

// devicesBelow describes the devices below a directory of the host. It skips the devices that each container has its
// own copy of, such as /dev/pts.
func devicesBelow(hostDir, jailDir string) (nodes []specs.LinuxDevice) {
	own := []string{"/dev/console", "/dev/mqueue", "/dev/ptmx", "/dev/pts", "/dev/shm"}

	// An error means that a device was unplugged meanwhile.
	_ = filepath.WalkDir(hostDir+"/", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil, entry.Type()&fs.ModeSymlink != 0:
		case !slices.Contains(own, path):
			if node, err := describeDevice(path, jailDir+path[len(hostDir):]); err == nil {
				nodes = append(nodes, node)
			}
		case entry.IsDir():
			return fs.SkipDir
		}

		return nil
	})

	return nodes
}

// grantableCapabilities returns the capabilities in the agent's bounding set. If the agent itself runs in a container,
// that set lacks some capabilities.
func grantableCapabilities() (names []string) {
	for number, name := range apijail.KnownCapabilities() {
		if has, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, uintptr(number), 0, 0, 0); has == 1 {
			names = append(names, name)
		}
	}

	return names
}
