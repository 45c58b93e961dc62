package linux

import (
	"errors"
	"os"
	"path"
	"strings"

	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/apparmor"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
)

// initPath is where catatonit is mounted. /dev is a tmpfs, so the image cannot replace it.
const initPath = "/dev/init"

// A bundle is the stored description of a jail. Its file is written last when the jail is created, and removed first
// when the jail is destroyed, so the file only exists for a complete jail.
type bundle struct {
	Hostname   string      `json:"hostname"`
	Root       string      `json:"root"`
	Files      []string    `json:"files"`             // paths in the jail
	StopSignal unix.Signal `json:"stopSignal"`        // from the most recent Start
	Runtime    string      `json:"runtime,omitempty"` // runc or crun; neither sees the other's containers

	Sandbox  driver.Sandbox   `json:"sandbox,omitzero"`
	IDs      userns.Range     `json:"ids,omitempty"`
	Resolver *driver.Resolver `json:"resolver,omitempty"`
}

func newBundle(c driver.Config) bundle {
	b := bundle{Hostname: c.Hostname, Root: c.Root, Sandbox: c.Sandbox, Resolver: c.Resolver}
	for _, f := range c.Files {
		b.Files = append(b.Files, f.Path)
	}

	return b
}

// confinedProcess returns the OCI process of a command, with the host's AppArmor profile for jails.
func (j jails) confinedProcess(b bundle, c driver.Command, terminal bool) (*specs.Process, error) {
	p, err := process(users(j), b, c, terminal)
	if err != nil || b.Sandbox.Privileged {
		return p, err
	}

	p.ApparmorProfile, err = apparmor.EnsureProfile()

	return p, err
}

// process builds the OCI process for a command in a jail: its arguments, environment, user and capabilities.
func process(accounts users, b bundle, c driver.Command, terminal bool) (*specs.Process, error) {
	u, err := accounts.lookup(b, c.User)
	if err != nil {
		return nil, err
	}

	c.Env = append([]string{"HOSTNAME=" + b.Hostname}, c.Env...)

	if terminal && c.Terminal == "" && b.Sandbox.TTY {
		c.Env = append([]string{"TERM=xterm"}, c.Env...) // as in Docker
	}

	p := &specs.Process{
		Terminal:        terminal,
		Args:            c.Argv,
		Env:             c.Environment(u.Home),
		Cwd:             path.Join("/", c.Dir),
		User:            specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid), Umask: new(uint32(0o022))},
		Capabilities:    capabilities(b.Sandbox),
		NoNewPrivileges: b.Sandbox.NoNewPrivileges,
		OOMScoreAdj:     unprotectedOOMScore(),
	}
	for _, gid := range append(u.Sgids, u.Gid) {
		p.User.AdditionalGids = append(p.User.AdditionalGids, uint32(gid))
	}

	for _, name := range b.Sandbox.Groups {
		group, err := accounts.lookup(b, "0:"+name)
		if err != nil {
			return nil, err
		}

		p.User.AdditionalGids = append(p.User.AdditionalGids, uint32(group.Gid))
	}

	return p, nil
}

// unprotectedOOMScore returns the oom_score_adj for a jail's process. That is 0 if the agent's own
// score is negative, so that jails do not inherit the agent's protection from the OOM killer.
// Otherwise it is nil, which leaves the score alone, because the agent may lack the privilege to
// lower it.
func unprotectedOOMScore() *int {
	if own, _ := os.ReadFile("/proc/self/oom_score_adj"); strings.HasPrefix(string(own), "-") {
		return new(0)
	}

	return nil
}

// runtimeSpec returns the OCI configuration of one container in a jail. The standard mounts and masked paths are
// containerd's defaults. As a side effect it bind-mounts the jail's volumes in a private directory for runc. The caller
// must remove those mounts with mountStaging.end once the container has started.
func (j jails) runtimeSpec(name, container string, b bundle, p *specs.Process) (*specs.Spec, error) {
	catatonit, err := findProgram("catatonit", "catatonit")
	if err != nil {
		return nil, err
	}

	devices, deviceRules, err := hostDevices(b.Sandbox.Devices)
	if err != nil {
		return nil, err
	}

	limits, err := j.cgroups.limits(name)
	if err != nil {
		return nil, err
	}

	// Run the command under catatonit. As PID 1, the command would ignore every signal for which it has no handler.
	if !b.Sandbox.NoInit || container != mainContainer {
		p.Args = append([]string{initPath, "--"}, p.Args...)
	}

	mount := func(target, kind, source, options string) specs.Mount {
		return specs.Mount{Destination: target, Type: kind, Source: source, Options: strings.Split(options, ",")}
	}

	spec := &specs.Spec{
		Version:  "1.0.2",
		Hostname: b.Hostname,
		Root:     &specs.Root{Path: b.Root, Readonly: b.Sandbox.ReadOnlyRoot},
		Process:  p,
		Mounts: []specs.Mount{
			mount("/proc", "proc", "proc", "nosuid,noexec,nodev"),
			mount("/dev", "tmpfs", "tmpfs", "nosuid,mode=755,size=64m"),
			mount("/dev/pts", "devpts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
			mount("/dev/shm", "tmpfs", "shm", "nosuid,noexec,nodev,mode=1777"), // counts as the jail's memory
			mount("/dev/mqueue", "mqueue", "mqueue", "nosuid,noexec,nodev"),
			mount("/sys", "sysfs", "sysfs", "nosuid,noexec,nodev,ro"),
			mount(cgroupMount, "cgroup", "cgroup", "nosuid,noexec,nodev,ro"),
			mount(initPath, "bind", catatonit, "bind,ro"),
		},
		Linux: &specs.Linux{
			CgroupsPath: path.Join(cgroupParent, name, container),
			Resources:   containerResources(limits, deviceRules),
			Devices:     devices,
			Namespaces: []specs.LinuxNamespace{
				{Type: specs.PIDNamespace},
				{Type: specs.IPCNamespace},
				{Type: specs.UTSNamespace},
				{Type: specs.MountNamespace},
				{Type: specs.NetworkNamespace, Path: j.netns(name)},
			},
			Sysctl: sysctls(b.Sandbox),
			MaskedPaths: []string{
				"/proc/acpi", "/proc/asound", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
				"/proc/timer_list", "/proc/timer_stats",
				"/proc/sched_debug", "/proc/scsi", "/sys/firmware",
				"/sys/devices/virtual/powercap",
			},
			ReadonlyPaths: []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"},
		},
	}

	// Without a cgroup namespace, runc would mount the host's whole cgroup tree in the jail.
	if j.cgroups.v2 {
		spec.Linux.Namespaces = append(spec.Linux.Namespaces, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}

	mountStaging := newMountStaging(j.system, name, container)
	if b.IDs != 0 {
		mountStaging.userNamespace = users(j).namespace(name)
	}

	volumes, err := mountStaging.begin(b.Root)
	if err != nil {
		return nil, err
	}

	spec.Mounts = append(spec.Mounts, volumes...)

	for i, tmpfs := range b.Sandbox.Tmpfs {
		spec.Mounts = append(spec.Mounts, mount(tmpfs.MountPath, "bind", j.tmpfs(name, i), "bind,nosuid,nodev"))
	}

	for i, file := range b.Files {
		spec.Mounts = append(spec.Mounts, mount(file, "bind", j.file(name, i), "bind,ro,nosuid,nodev"))
	}

	if err := placeMounts(b.Root, spec.Mounts); err != nil {
		return nil, errors.Join(err, mountStaging.end())
	}

	if b.IDs != 0 {
		users(j).enter(spec, name, b.IDs)
	}

	spec.Linux.Seccomp, err = seccomp.GetDefaultProfile(spec)
	liftIsolation(spec, b.Sandbox)

	return spec, err
}

// containerResources copies the limits of a jail to one of its containers. The jail's cgroup already enforces them, but
// a process only sees its container's cgroup, and runtimes such as the JVM size themselves by the limits there.
func containerResources(limits driver.Limits, devices []specs.LinuxDeviceCgroup) *specs.LinuxResources {
	resources := &specs.LinuxResources{Devices: devices}

	if limits.CPU > 0 {
		resources.CPU = &specs.LinuxCPU{Quota: new(limits.CPU * cpuPeriod / 100), Period: new(uint64(cpuPeriod))}
	}

	if limits.Memory > 0 {
		resources.Memory = &specs.LinuxMemory{Limit: new(limits.Memory)}
	}

	if limits.PIDs > 0 {
		resources.Pids = &specs.LinuxPids{Limit: new(limits.PIDs)}
	}

	return resources
}
