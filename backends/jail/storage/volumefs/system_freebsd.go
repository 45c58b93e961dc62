package volumefs

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// errNoXattr is the error for an extended attribute that a file does not have.
const errNoXattr = unix.ENOATTR

func listXattrs(path string) ([]string, error) {
	return userXattrNames(func(buffer []byte) (int, error) {
		return unix.LlistxattrNS(path, unix.EXTATTR_NAMESPACE_USER, buffer)
	})
}

func listFileXattrs(file *os.File) ([]string, error) {
	return userXattrNames(func(buffer []byte) (int, error) {
		return unix.FlistxattrNS(int(file.Fd()), unix.EXTATTR_NAMESPACE_USER, buffer)
	})
}

// userXattrNames returns the attributes of the user namespace. See extattr(2) for the format.
func userXattrNames(call func(buffer []byte) (int, error)) ([]string, error) {
	list, err := readSized(call)

	var names []string
	for len(list) > 0 {
		end := min(1+int(list[0]), len(list))
		names = append(names, userXattrs+string(list[1:end]))
		list = list[end:]
	}

	return names, err
}

// setXattr leaves out the capabilities and ACLs of Linux.
func setXattr(path, name string, value []byte) error {
	if !strings.HasPrefix(name, userXattrs) {
		return nil
	}

	return unix.Lsetxattr(path, name, value, 0)
}

// tracksChanges is true because volumes are on ZFS, where data only reaches a snapshot together with its times.
func tracksChanges(string) bool { return true }

// stampsNeedFlush is true because ZFS updates the change time when it writes out a page of a memory mapping.
const stampsNeedFlush = true

func flush(file *os.File) error { return file.Sync() }

// syncFileSystem has nothing to do: ZFS writes out its cache within seconds.
func syncFileSystem(string) error { return nil }

// makeSparse has nothing to do: with compression, which is its default, ZFS stores zeros as holes.
func makeSparse(string, []byte) error { return nil }
