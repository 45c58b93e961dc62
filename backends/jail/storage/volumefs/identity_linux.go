package volumefs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Identity returns a string that identifies a directory even after a rename or a reboot. The string consists of the
// inode number and the birth time. It is "" if these are unknown.
func Identity(dir string) string {
	var stat unix.Statx_t

	err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_INO|unix.STATX_BTIME, &stat)
	if err != nil || stat.Btime.Sec <= 0 {
		return ""
	}

	return fmt.Sprintf("%d@%d.%09d", stat.Ino, stat.Btime.Sec, stat.Btime.Nsec)
}
