package jail

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A SecurityContext widens or narrows what the processes of a jail may do.
type SecurityContext struct {
	Capabilities             Capabilities `json:"capabilities,omitempty,omitzero" yaml:"capabilities,omitempty"`
	AllowPrivilegeEscalation *bool        `json:"allowPrivilegeEscalation,omitempty" yaml:"allowPrivilegeEscalation,omitempty"`
	ReadOnlyRootFilesystem   bool         `json:"readOnlyRootFilesystem,omitempty" yaml:"readOnlyRootFilesystem,omitempty"`
	Sysctls                  []Sysctl     `json:"sysctls,omitempty" yaml:"sysctls,omitempty"`
	Privileged               bool         `json:"privileged,omitempty" yaml:"privileged,omitempty"`
	SupplementalGroups       []string     `json:"supplementalGroups,omitempty" yaml:"supplementalGroups,omitempty"`
}

func (SecurityContext) fields() []field {
	return []field{
		{
			Key:         "capabilities",
			Description: "Changes to the default capabilities. Only a process that runs as root has capabilities.",
			Since:       1,
		},
		{
			Key:         "allowPrivilegeEscalation",
			Description: "With false, setuid programs and file capabilities have no effect.",
			Since:       1,
			Default:     true,
		},
		{
			Key:         "readOnlyRootFilesystem",
			Description: "Makes everything read-only except volumes, tmpfs and /dev.",
			Since:       1,
		},
		{
			Key:         "privileged",
			Description: "Gives all capabilities and devices, without seccomp and AppArmor. That amounts to root on the host.",
			Since:       1,
		},
		{
			Key:         "supplementalGroups",
			Description: "Additional groups for all processes, by their name in the image or by ID.",
			Since:       1,
			Schema:      Schema{"type": "array", "items": matching(groupPattern)},
		},
		{
			Key:         "sysctls",
			Description: "Settings of the jail's network stack.",
			Since:       1,
		},
	}
}

const groupPattern = `[A-Za-z0-9_][A-Za-z0-9_.-]*`

// UnisolatedField returns the first field that removes part of the jail's isolation from the host, such as "hostPID".
// It returns "" if the spec sets no such field.
func (s *Spec) UnisolatedField() string {
	switch {
	case s.HostNetwork:
		return "hostNetwork"
	case s.HostPID:
		return "hostPID"
	case s.SecurityContext.Privileged:
		return "securityContext.privileged"
	default:
		return ""
	}
}

// Capabilities adds Linux capabilities to a jail, or drops them. The names are from capabilities(7), without CAP_.
type Capabilities struct {
	Add  []string `json:"add,omitempty" yaml:"add,omitempty"`
	Drop []string `json:"drop,omitempty" yaml:"drop,omitempty"`
}

func (Capabilities) fields() []field {
	return []field{
		{
			Key:         "add",
			Description: "The capabilities to add, such as NET_ADMIN.",
			Since:       1,
			Schema:      Schema{"type": "array", "items": Schema{"enum": KnownCapabilities()}},
		},
		{
			Key:         "drop",
			Description: "The capabilities to drop, such as CHOWN. ALL drops every capability that is not listed in add.",
			Since:       1,
			Schema:      Schema{"type": "array", "items": Schema{"enum": append(KnownCapabilities(), allCapabilities)}},
		},
	}
}

const allCapabilities = "ALL"

// Drops reports whether a capability is dropped, by its name or with ALL.
func (c Capabilities) Drops(name string) bool {
	return slices.Contains(c.Drop, name) || slices.Contains(c.Drop, allCapabilities)
}

// Effective returns the sorted capabilities that the jail gets: the defaults, minus Drop, plus Add.
func (c Capabilities) Effective() []string {
	kept := slices.DeleteFunc(DefaultCapabilities(), c.Drops)

	all := append(kept, c.Add...)
	slices.Sort(all)

	return slices.Compact(all)
}

// DefaultCapabilities returns Podman's default set, which is Docker's without NET_RAW, MKNOD and
// AUDIT_WRITE.
func DefaultCapabilities() []string {
	return []string{
		"CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE",
		"SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
	}
}

// KnownCapabilities returns all capabilities of Linux 5.12, the oldest kernel that can run jails. The index of each
// name is the capability's number in linux/capability.h.
func KnownCapabilities() []string {
	return []string{
		"CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP",
		"LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_ADMIN", "NET_RAW", "IPC_LOCK", "IPC_OWNER",
		"SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT", "SYS_NICE",
		"SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP",
		"MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM", "BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF",
		"CHECKPOINT_RESTORE",
	}
}

// A Sysctl is a setting of the jail's own network stack.
type Sysctl struct {
	Name  string `json:"name" yaml:"name"`
	Value string `json:"value" yaml:"value"`
}

// sysctlPattern allows no slashes, because a name with slashes could refer to a file outside /proc/sys/net.
const sysctlPattern = `net(\.[a-zA-Z0-9_-]+)+`

func (Sysctl) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "The name of the setting, such as net.ipv4.ip_forward.",
			Since:       1,
			Schema:      matching(sysctlPattern),
		},
		{
			Key:         "value",
			Description: `The value, as a string: "1".`,
			Since:       1,
		},
	}
}

func (s Sysctl) summary() Value {
	return Value{Path: []string{s.Name}, Value: s.Value}
}

// A Device is a device of the host that a jail may open.
type Device struct {
	HostPath  string `json:"hostPath" yaml:"hostPath"`
	MountPath string `json:"mountPath,omitempty" yaml:"mountPath,omitempty"`
	ReadOnly  bool   `json:"readOnly,omitempty" yaml:"readOnly,omitempty"`
}

func (Device) fields() []field {
	return []field{
		{
			Key:         "hostPath",
			Description: "A device such as /dev/net/tun, or a directory of devices such as /dev/dri.",
			Since:       1,
			Schema:      matching(`/dev/.+`),
		},
		{
			Key:         "mountPath",
			Description: "The path of the device in the jail, below /dev. Default: hostPath.",
			Since:       1,
			Schema:      matching(`/dev/.+`),
		},
		{
			Key:         "readOnly",
			Description: "Forbids opening the device for writing.",
			Since:       1,
		},
	}
}

// Path returns the path of the device in the jail.
func (d Device) Path() string { return cmp.Or(d.MountPath, d.HostPath) }

// A Tmpfs is a file system in memory.
type Tmpfs struct {
	MountPath string `json:"mountPath" yaml:"mountPath"`
	Size      Memory `json:"size,omitempty" yaml:"size,omitempty"`
	Mode      string `json:"mode,omitempty" yaml:"mode,omitempty"`
}

// SharedMemory is the only path below /dev that may be a Tmpfs.
const SharedMemory = "/dev/shm"

func (Tmpfs) fields() []field {
	return []field{
		{
			Key:         "mountPath",
			Description: "An absolute path in the jail, as for a volume, or on Linux /dev/shm. It cannot contain a volume.",
			Since:       1,
			Schema:      anyOf(mountPathSchema(), Schema{"const": SharedMemory}),
		},
		{
			Key: "size",
			Description: "The maximum size of the tmpfs. On Linux its content also counts towards the jail's " +
				"memory limit.",
			Since:  1,
			Schema: sizeSchema(),
		},
		{
			Key:         "mode",
			Description: "The octal mode of the top directory of the tmpfs, which is owned by root.",
			Since:       1,
			Default:     defaultTmpfsMode,
			Schema:      matching(`0*[01]?[0-7]{1,3}`),
		},
	}
}

const defaultTmpfsMode = "1777"

// Perm parses Mode, which defaults to 1777. The result uses the bit values of chmod(2), so the sticky bit is 0o1000 and
// not fs.ModeSticky.
func (t Tmpfs) Perm() (fs.FileMode, error) {
	mode, err := strconv.ParseUint(cmp.Or(t.Mode, defaultTmpfsMode), 8, 10)
	if err != nil {
		return 0, errors.New(`must be an octal mode, such as "0755" or "1777"`)
	}

	return fs.FileMode(mode), nil
}

// Lifecycle configures how a jail's command is stopped.
type Lifecycle struct {
	StopSignal string `json:"stopSignal,omitempty" yaml:"stopSignal,omitempty"`
}

// stopSignalPattern matches the signals that programs use for stopping, and that exist on both Linux and FreeBSD.
const stopSignalPattern = `SIG(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|TERM|WINCH)`

func (Lifecycle) fields() []field {
	return []field{
		{
			Key: "stopSignal",
			Description: "The signal that stops the command, such as SIGQUIT. Default: the image's stop signal, " +
				"or SIGTERM.",
			Since:  1,
			Schema: matching(stopSignalPattern),
		},
	}
}

// sandboxValidator checks the fields that give a jail access to features of the kernel.
type sandboxValidator struct{ *validator }

// sandbox validates a jail's security context, its use of the host's network, its devices, its tmpfs mounts and its
// stop signal.
func (v sandboxValidator) sandbox(at document.Path, s *Spec) {
	security := at.Key("securityContext")
	v.capabilities(security.Key("capabilities"), s.SecurityContext.Capabilities)
	v.sysctls(security.Key("sysctls"), s.SecurityContext.Sysctls)

	for i, group := range s.SecurityContext.SupplementalGroups {
		v.require(matches(groupPattern, group), security.Key("supplementalGroups").Item(i), group, "must be the name or ID of a group")
	}

	if s.HostNetwork {
		const conflict = "cannot be used in the host's network: remove this field or hostNetwork"

		v.require(len(s.Ports) == 0, at.Key("ports"), "", conflict)
		v.require(len(s.SecurityContext.Sysctls) == 0, security.Key("sysctls"), "", conflict)
		v.require(s.UpdateTrial == nil, at.Key("updateTrial"), "", conflict)
	}

	for i, device := range s.Devices {
		v.device(at.Key("devices").Item(i), device, s.Devices[:i])
	}

	for i, tmpfs := range s.Tmpfs {
		v.tmpfs(at.Key("tmpfs").Item(i), tmpfs, s.Tmpfs[:i], s)
	}

	if signal := s.Lifecycle.StopSignal; signal != "" {
		v.require(matches(stopSignalPattern, signal), at.Key("lifecycle").Key("stopSignal"), signal,
			"must be SIGHUP, SIGINT, SIGQUIT, SIGABRT, SIGKILL, SIGUSR1, SIGUSR2, SIGTERM or SIGWINCH")
	}
}

func (v sandboxValidator) capabilities(at document.Path, declared Capabilities) {
	const unknown = "must be a capability in upper case and without CAP_, such as NET_ADMIN"

	for i, name := range declared.Add {
		v.require(slices.Contains(KnownCapabilities(), name), at.Key("add").Item(i), name, unknown)
		v.require(!slices.Contains(declared.Drop, name), at.Key("add").Item(i), name,
			"is also dropped: list it in either add or drop")
	}

	for i, name := range declared.Drop {
		known := name == allCapabilities || slices.Contains(KnownCapabilities(), name)
		v.require(known, at.Key("drop").Item(i), name, unknown)
	}
}

func (v sandboxValidator) sysctls(list document.Path, declared []Sysctl) {
	for i, sysctl := range declared {
		at := list.Item(i)

		v.require(matches(sysctlPattern, sysctl.Name), at.Key("name"), sysctl.Name,
			"must be a network setting, such as net.ipv4.ip_forward: other settings would change the host")

		repeated := slices.ContainsFunc(declared[:i], func(other Sysctl) bool {
			return other.Name == sysctl.Name
		})

		v.require(!repeated, at.Key("name"), sysctl.Name, "is declared twice")

		v.require(matches(`[ -~]{1,1000}`, sysctl.Value), at.Key("value"), sysctl.Value, "must be one line of text")
	}
}

func (v sandboxValidator) device(at document.Path, d Device, earlier []Device) {
	const notADevice = "must be a clean path below /dev, such as /dev/net/tun"

	v.require(isDevicePath(d.HostPath), at.Key("hostPath"), d.HostPath, notADevice)
	v.require(d.MountPath == "" || isDevicePath(d.MountPath), at.Key("mountPath"), d.MountPath, notADevice)

	repeated := slices.ContainsFunc(earlier, func(other Device) bool { return other.Path() == d.Path() })
	v.require(!repeated, at, d.Path(), "is declared twice")
}

func isDevicePath(p string) bool {
	return strings.HasPrefix(p, "/dev/") && path.Clean(p) == p && !strings.ContainsRune(p, 0)
}

func (v sandboxValidator) tmpfs(at document.Path, t Tmpfs, earlier []Tmpfs, s *Spec) {
	if t.Size != "" {
		_, err := t.Size.Bytes()
		v.check(BadMemory, at.Key("size"), string(t.Size), err)
	}

	_, err := t.Perm()
	v.check(document.Invalid, at.Key("mode"), t.Mode, err)

	if err := CheckMountPath(t.MountPath); err != nil && t.MountPath != SharedMemory {
		v.check(BadMountPath, at.Key("mountPath"), t.MountPath, err)
		return
	}

	checkNotHidden := func(what, other string) {
		if within(other, t.MountPath) {
			v.fail(BadMountPath, at.Key("mountPath"), t.MountPath, fmt.Sprintf("would hide the %s at %s", what, other))
		}
	}

	for _, other := range earlier {
		checkNotHidden("earlier tmpfs", other.MountPath)
	}

	for _, volume := range s.Mounts() {
		checkNotHidden("volume", volume.MountPath)
	}

	inFile := slices.ContainsFunc(s.Files, func(f File) bool { return within(t.MountPath, f.Path) })
	v.require(!inFile, at.Key("mountPath"), t.MountPath, "overlaps a file")
}
