package command

import (
	"os"

	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a new terminal: the user's and the program's.
func openTerminal() (user, program *os.File, err error) {
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}

	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		_ = unix.Close(fd)
		return nil, nil, err
	}

	return terminalFiles(fd)
}
