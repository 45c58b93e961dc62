package volumefs

import (
	"errors"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// archiveFlag is UF_ARCHIVE of chflags(2), which ZFS sets on every file that changes.
const archiveFlag = 0x800

// unlock clears the file flags, such as the immutable flag, which could prevent changes to the file.
func (e dirEntry) unlock() error {
	if e.st.Flags&^archiveFlag == 0 {
		return nil
	}

	return e.takeFlags(dirEntry{})
}

func (e dirEntry) takeFlags(from dirEntry) error {
	name, err := unix.BytePtrFromString(e.name)
	if err != nil {
		return err
	}

	_, _, errno := unix.Syscall6(unix.SYS_CHFLAGSAT,
		uintptr(e.parent), uintptr(unsafe.Pointer(name)), uintptr(from.st.Flags), unix.AT_SYMLINK_NOFOLLOW, 0, 0)
	if errno != 0 {
		return e.wrap("chflags", errno)
	}

	return nil
}

func (e dirEntry) makeNode(like dirEntry) error {
	if like.kind() == unix.S_IFIFO {
		like.st.Rdev = 0 // stat(2) reports NODEV, which mknod(2) rejects
	}

	return unix.Mknodat(e.parent, e.name, like.mode(), like.st.Rdev)
}

// listAllXattrs returns the names of a file's extended attributes. For root, it includes the system namespace, which
// other users cannot read.
func listAllXattrs(file *os.File) ([]string, error) {
	names, err := listFileXattrs(file)
	if err != nil || os.Geteuid() != 0 {
		return names, err
	}

	system, err := userXattrNames(func(buffer []byte) (int, error) {
		return unix.FlistxattrNS(int(file.Fd()), unix.EXTATTR_NAMESPACE_SYSTEM, buffer)
	})

	for _, name := range system {
		names = append(names, "system."+strings.TrimPrefix(name, userXattrs))
	}

	return names, err
}

// From <sys/acl.h>.
const (
	aclTypeNFS4   = 4
	aclMaxEntries = 254
	aclOwner      = 0x1
	aclNoID       = 1<<32 - 1
	aclReadData   = 0x8
	aclAllow      = 0x100
)

// An acl has the memory layout of struct acl in C.
type acl struct {
	capacity uint32
	count    uint32
	_        [4]int32
	entries  [aclMaxEntries]aclEntry
}

type aclEntry struct {
	tag         uint32
	id          uint32
	permissions uint32
	kind        uint16
	_           uint16 // flags
}

func (a *acl) call(trap uintptr, file *os.File) error {
	a.capacity = aclMaxEntries

	if _, _, errno := unix.Syscall(trap, file.Fd(), aclTypeNFS4, uintptr(unsafe.Pointer(a))); errno != 0 {
		return errno
	}

	return nil
}

func setModeAndACL(target, source *os.File, mode uint32) error {
	var wanted acl

	// With aclmode=restricted, ZFS refuses chmod unless the ACL is trivial, meaning that a mode can express it. So set
	// a trivial ACL first, then the mode, and then the wanted ACL.
	trivial := acl{count: 1}
	trivial.entries[0] = aclEntry{tag: aclOwner, id: aclNoID, permissions: aclReadData, kind: aclAllow}

	err := wanted.call(unix.SYS___ACL_GET_FD, source)
	if err == nil {
		err = trivial.call(unix.SYS___ACL_SET_FD, target)
	}

	hasNone := errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL)
	if err != nil && !hasNone {
		return err
	}

	if err := unix.Fchmod(int(target.Fd()), mode); err != nil || hasNone {
		return err
	}

	return wanted.call(unix.SYS___ACL_SET_FD, target)
}
