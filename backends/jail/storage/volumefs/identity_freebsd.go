package volumefs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Identity returns the inode and the birth time of a directory, which outlast a rename and a reboot. It returns "" if
// they are unknown.
func Identity(dir string) string {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil || stat.Btim.Sec <= 0 {
		return ""
	}

	return fmt.Sprintf("%d@%d.%09d", stat.Ino, stat.Btim.Sec, stat.Btim.Nsec)
}
