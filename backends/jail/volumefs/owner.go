package volumefs

import (
	"io/fs"
	"os"
)

// modeBits are the parts of a mode that chmod sets.
const modeBits = fs.ModePerm | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky

// Owner returns the owner and the mode of a volume's own directory.
func Owner(dir string) (uid, gid int, mode fs.FileMode, err error) {
	info, err := os.Stat(dir)
	if err != nil {
		return 0, 0, 0, err
	}

	uid, gid = ownerOf(info)

	return uid, gid, info.Mode() & modeBits, nil
}

// SetOwner sets what Owner returns.
func SetOwner(dir string, uid, gid int, mode fs.FileMode) error {
	if err := os.Chown(dir, uid, gid); err != nil {
		return err
	}

	return os.Chmod(dir, mode&modeBits)
}
