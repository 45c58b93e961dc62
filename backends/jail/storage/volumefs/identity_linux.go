package volumefs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Identity returns the inode and the birth time of a directory, which outlast a rename and a reboot. It returns "" if
// they are unknown.
func Identity(dir string) string {
	var stat unix.Statx_t

	err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_INO|unix.STATX_BTIME, &stat)
	if err != nil || stat.Btime.Sec <= 0 {
		return ""
	}

	return fmt.Sprintf("%d@%d.%09d", stat.Ino, stat.Btime.Sec, stat.Btime.Nsec)
}
