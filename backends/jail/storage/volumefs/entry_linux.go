package volumefs

import (
	"os"

	"golang.org/x/sys/unix"
)

// unlock does nothing on Linux, because no jail can make a file immutable.
func (dirEntry) unlock() error { return nil }

func (dirEntry) takeFlags(dirEntry) error { return nil }

func (e dirEntry) makeNode(like dirEntry) error {
	return unix.Mknodat(e.parent, e.name, like.mode(), int(like.st.Rdev))
}

func listAllXattrs(file *os.File) ([]string, error) { return listFileXattrs(file) }

// setModeAndACL only sets the mode on Linux, because ACLs are copied with the other extended attributes.
func setModeAndACL(target, _ *os.File, mode uint32) error { return unix.Fchmod(int(target.Fd()), mode) }
