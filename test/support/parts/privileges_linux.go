package parts

import (
	"errors"
	"io/fs"
	"os/exec"
	"syscall"
)

// mayMount reports whether this process may mount file systems. It tries that in a child, because a
// process can have the capability while seccomp or AppArmor forbids its use.
func mayMount() bool {
	// With this flag, the child creates a mount namespace, and then makes its mounts private.
	cmd := exec.Command("/bin/sh", "-c", ":")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}

	return !errors.Is(cmd.Run(), fs.ErrPermission)
}
