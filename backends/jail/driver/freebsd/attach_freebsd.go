package freebsd

import (
	"syscall"
)

// attach moves this process into the jail with jail_attach(2), and then switches to the command's user and groups.
func attach(p processSpec) error {
	if _, _, errno := syscall.Syscall(syscall.SYS_JAIL_ATTACH, uintptr(p.JailID), 0, 0); errno != 0 {
		return errno
	}

	// Before FreeBSD 15, setgroups(2) takes the first entry as the effective group.
	if err := syscall.Setgroups(append([]int{p.GID}, p.Groups...)); err != nil {
		return err
	}

	if err := syscall.Setgid(p.GID); err != nil {
		return err
	}

	return syscall.Setuid(p.UID)
}
