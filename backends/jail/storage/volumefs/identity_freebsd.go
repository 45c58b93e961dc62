package volumefs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Identity returns a string that identifies a directory even after a rename or a reboot. The string consists of the
// inode number and the birth time. It is "" if these are unknown.
func Identity(dir string) string {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil || stat.Btim.Sec <= 0 {
		return ""
	}

	return fmt.Sprintf("%d@%d.%09d", stat.Ino, stat.Btim.Sec, stat.Btim.Nsec)
}
