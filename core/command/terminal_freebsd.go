package command

import (
	"os"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a new terminal: the user's and the program's.
func openTerminal() (user, program *os.File, err error) {
	fd, _, errno := unix.Syscall(unix.SYS_POSIX_OPENPT, unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0, 0)
	if errno != 0 {
		return nil, nil, errno
	}

	return terminalFiles(int(fd))
}
