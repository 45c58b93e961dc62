package linux

import (
	"path"
	"strings"

	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/rootfs"
)

// initPath is where catatonit is mounted. /dev is a tmpfs, so the image cannot replace it.
const initPath = "/dev/init"

// A bundle describes a jail. Its file is written last and removed first, so it marks a complete jail.
type bundle struct {
	Hostname   string      `json:"hostname"`
	Root       string      `json:"root"`
	Files      []string    `json:"files"`      // paths in the jail
	StopSignal unix.Signal `json:"stopSignal"` // of the last start
}

func newBundle(c driver.Config) bundle {
	b := bundle{Hostname: c.Hostname, Root: c.Root}
	for _, f := range c.Files {
		b.Files = append(b.Files, f.Path)
	}

	return b
}

// process returns the OCI process of a command.
func process(root string, c driver.Command, terminal bool) (*specs.Process, error) {
	u, err := rootfs.LookupUser(root, c.User)
	if err != nil {
		return nil, err
	}

	// Podman's default set: Docker's without NET_RAW, MKNOD and AUDIT_WRITE.
	caps := []string{
		"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_NET_BIND_SERVICE",
		"CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
	}

	p := &specs.Process{
		Terminal:     terminal,
		Args:         c.Argv,
		Env:          rootfs.Environment(c, u),
		Cwd:          path.Join("/", c.Dir),
		User:         specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid), Umask: new(uint32(0o022))},
		Capabilities: &specs.LinuxCapabilities{Bounding: caps, Effective: caps, Permitted: caps},
	}
	for _, gid := range append(u.Sgids, u.Gid) {
		p.User.AdditionalGids = append(p.User.AdditionalGids, uint32(gid))
	}

	return p, nil
}

// runtimeSpec returns the configuration of one container in a jail. The mounts and masked
// paths are the defaults of containerd.
func (j jails) runtimeSpec(name, container string, b bundle, p *specs.Process) (*specs.Spec, error) {
	catatonit, err := findProgram("catatonit", "catatonit")
	if err != nil {
		return nil, err
	}

	// As PID 1, the workload would ignore signals that it does not handle.
	p.Args = append([]string{initPath, "--"}, p.Args...)

	mount := func(target, kind, source, options string) specs.Mount {
		return specs.Mount{Destination: target, Type: kind, Source: source, Options: strings.Split(options, ",")}
	}

	spec := &specs.Spec{
		Version:  "1.0.2",
		Hostname: b.Hostname,
		Root:     &specs.Root{Path: b.Root},
		Process:  p,
		Mounts: []specs.Mount{
			mount("/proc", "proc", "proc", "nosuid,noexec,nodev"),
			mount("/dev", "tmpfs", "tmpfs", "nosuid,mode=755,size=64m"),
			mount("/dev/pts", "devpts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
			mount("/dev/shm", "tmpfs", "shm", "nosuid,noexec,nodev,mode=1777"), // counts as the jail's memory
			mount("/dev/mqueue", "mqueue", "mqueue", "nosuid,noexec,nodev"),
			mount("/sys", "sysfs", "sysfs", "nosuid,noexec,nodev,ro"),
			mount(initPath, "bind", catatonit, "bind,ro"),
		},
		Linux: &specs.Linux{
			CgroupsPath: path.Join(cgroupParent, name, container),
			Resources:   &specs.LinuxResources{Devices: []specs.LinuxDeviceCgroup{{Allow: false, Access: "rwm"}}},
			Namespaces: []specs.LinuxNamespace{
				{Type: specs.PIDNamespace},
				{Type: specs.IPCNamespace},
				{Type: specs.UTSNamespace},
				{Type: specs.MountNamespace},
				{Type: specs.NetworkNamespace, Path: j.netns(name)},
			},
			Sysctl: map[string]string{
				"net.ipv4.ip_unprivileged_port_start": "0",
				"net.ipv4.ping_group_range":           "0 2147483647",
			},
			MaskedPaths: []string{
				"/proc/acpi", "/proc/asound", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
				"/proc/timer_list", "/proc/timer_stats",
				"/proc/sched_debug", "/proc/scsi", "/sys/firmware",
				"/sys/devices/virtual/powercap",
			},
			ReadonlyPaths: []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"},
		},
	}
	for i, file := range b.Files {
		spec.Mounts = append(spec.Mounts, mount(file, "bind", j.file(name, i), "bind,ro,nosuid,nodev"))
	}

	spec.Linux.Seccomp, err = seccomp.GetDefaultProfile(spec)
	return spec, err
}
