package driver

import (
	"fmt"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Sandbox holds the security settings of a jail, such as its capabilities, devices and user namespace. See the fields
// of apijail.Spec.
type Sandbox struct {
	// NoInit runs the command itself as PID 1, without an init process.
	NoInit          bool                 `json:"noInit,omitempty"`
	UserNamespace   bool                 `json:"userNamespace,omitempty"`
	Capabilities    apijail.Capabilities `json:"capabilities,omitzero"`
	NoNewPrivileges bool                 `json:"noNewPrivileges,omitempty"`
	ReadOnlyRoot    bool                 `json:"readOnlyRoot,omitempty"`
	Sysctls         []apijail.Sysctl     `json:"sysctls,omitempty"`
	Devices         []apijail.Device     `json:"devices,omitempty"`
	Tmpfs           []apijail.Tmpfs      `json:"tmpfs,omitempty"`
	Stdin           bool                 `json:"stdin,omitempty"`
	TTY             bool                 `json:"tty,omitempty"`
	Groups          []string             `json:"groups,omitempty"`

	// With HostNetwork, the jail still has its own network stack and link, but its processes use the host's network.
	HostNetwork bool `json:"hostNetwork,omitempty"`
	HostPID     bool `json:"hostPID,omitempty"`
	Privileged  bool `json:"privileged,omitempty"`
}

// Unsupported returns an error that wraps ErrUnsupported and names a field of the spec, such as "devices".
func Unsupported(field, remedy string) error {
	return fmt.Errorf("spec.%s is %w: %s", field, ErrUnsupported, remedy)
}

// TmpfsOptions returns the mount options for the mode and size of a tmpfs that has been validated. Linux and FreeBSD
// use the same syntax.
func TmpfsOptions(t apijail.Tmpfs) string {
	mode, _ := t.Perm()
	options := fmt.Sprintf("mode=%04o", uint32(mode))

	if size, err := t.Size.Bytes(); err == nil {
		options += fmt.Sprintf(",size=%d", size)
	}

	return options
}

// Idle returns the arguments of a command that does nothing but wait. The program is catatonit, which every jail on
// Linux has at /dev/init. Other drivers recognize these arguments and substitute their own command.
func Idle() []string { return []string{"/dev/init", "-P"} }
