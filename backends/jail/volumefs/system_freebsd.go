package volumefs

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// identify returns the identity of a file, and whether it has several hard links.
func identify(info fs.FileInfo) (id fileID, linked bool) {
	st := info.Sys().(*syscall.Stat_t)

	return fileID{device: st.Dev, inode: st.Ino}, st.Nlink > 1
}

// listXattrs returns the attributes of the user namespace. See extattr(2) for the format.
func listXattrs(path string) ([]string, error) {
	size, err := unix.LlistxattrNS(path, unix.EXTATTR_NAMESPACE_USER, nil)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	}

	if err != nil || size == 0 {
		return nil, err
	}

	list := make([]byte, size)
	if _, err := unix.LlistxattrNS(path, unix.EXTATTR_NAMESPACE_USER, list); err != nil {
		return nil, err
	}

	var names []string
	for len(list) > 0 {
		end := min(1+int(list[0]), len(list))
		names = append(names, userXattrs+string(list[1:end]))
		list = list[end:]
	}

	return names, nil
}

func getXattr(path, name string) ([]byte, error) {
	size, err := unix.Lgetxattr(path, name, nil)
	if err != nil || size == 0 {
		return nil, err
	}

	value := make([]byte, size)
	_, err = unix.Lgetxattr(path, name, value)

	return value, err
}

// setXattr leaves out the capabilities and ACLs of Linux.
func setXattr(path, name string, value []byte) error {
	if !strings.HasPrefix(name, userXattrs) {
		return nil
	}

	return unix.Lsetxattr(path, name, value, 0)
}

func makeFIFO(path string) error { return unix.Mkfifo(path, 0o600) }

func ownerOf(info fs.FileInfo) (uid, gid int) {
	st := info.Sys().(*syscall.Stat_t)

	return int(st.Uid), int(st.Gid)
}

// changeTime returns the ctime of a file, in nanoseconds.
func changeTime(info fs.FileInfo) int64 {
	return info.Sys().(*syscall.Stat_t).Ctimespec.Nano()
}

// tracksChanges is true because volumes are on ZFS, where data only reaches a snapshot together with its times.
func tracksChanges(string) bool { return true }
