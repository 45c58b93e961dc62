package host

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Constants of acl(3) and sys/acl.h.
const (
	aclTypeAccess = 0x2
	aclTypeNFS4   = 0x4
	aclMax        = 254
)

type rawACL struct {
	max     uint32
	count   uint32
	_       [4]int32
	entries [aclMax]nfs4Entry // a POSIX ACL has the same layout
}

// aclOf returns an error if the file has an ACL that says more than its mode, and otherwise nil. On FreeBSD, Keel
// cannot preserve such an ACL, and a mode cannot express it.
func aclOf(fd int) (acl, error) {
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return nil, fmt.Errorf("read ACL: %w", err)
	}

	for _, kind := range []uintptr{aclTypeAccess, aclTypeNFS4} {
		raw := rawACL{max: aclMax}
		_, _, errno := unix.Syscall(unix.SYS___ACL_GET_FD, uintptr(fd), kind, uintptr(unsafe.Pointer(&raw)))
		switch {
		case errno == unix.EINVAL || errno == unix.EOPNOTSUPP:
			continue // the file system does not use this kind of ACL
		case errno != 0:
			return nil, fmt.Errorf("read ACL: %w", errno)
		case !isTrivial(raw.entries[:raw.count], fs.FileMode(stat.Mode).Perm()):
			return nil, errors.New("the file has an ACL, which would be lost (remove it with setfacl -b)")
		}
	}

	return nil, nil
}

// aclAt always returns nil. On FreeBSD, Keel reports a file's mode as the system does, even if the file has an ACL.
func aclAt(int, string) (acl, error) { return nil, nil }

// setACL cannot set an ACL on FreeBSD. It returns an error if the file has one, for example inherited from its
// directory.
func setACL(fd int, _ acl) error {
	_, err := aclOf(fd)
	return err
}

// setLabel fails: FreeBSD has no SELinux.
func setLabel(int, string) error { return unix.ENOTSUP }

// copyXattrs copies a file's user attributes to a new file.
func copyXattrs(from, to int) (left []string, err error) {
	values, err := readXattrs(from)
	if err != nil {
		return nil, err
	}

	return nil, writeXattrs(to, values)
}

// readXattrs returns a file's user attributes.
func readXattrs(fd int) (map[string][]byte, error) {
	size, err := unix.FlistxattrNS(fd, unix.EXTATTR_NAMESPACE_USER, nil)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list attributes: %w", err)
	}

	list := make([]byte, size)
	size, err = unix.FlistxattrNS(fd, unix.EXTATTR_NAMESPACE_USER, list)
	if err != nil {
		return nil, fmt.Errorf("list attributes: %w", err)
	}

	values := map[string][]byte{}

	for list = list[:size]; len(list) > 0; { // each entry is a length and a name
		n := 1 + int(list[0])
		if n > len(list) {
			return nil, errors.New("list attributes: the list is truncated")
		}

		name := "user." + string(list[1:n])
		list = list[n:]

		values[name], err = readXattr(fd, name)
		if err != nil {
			return nil, fmt.Errorf("read attribute %s: %w", name, err)
		}
	}

	return values, nil
}

func readXattr(fd int, name string) ([]byte, error) {
	size, err := unix.Fgetxattr(fd, name, nil)
	if err != nil {
		return nil, err
	}

	value := make([]byte, size)
	size, err = unix.Fgetxattr(fd, name, value)
	if err != nil {
		return nil, err
	}

	return value[:size], nil
}

func writeXattrs(fd int, values map[string][]byte) error {
	for name, value := range values {
		if err := unix.Fsetxattr(fd, name, value, 0); err != nil {
			return fmt.Errorf("set attribute %s: %w", name, err)
		}
	}

	return nil
}

// hasCapabilities returns false: FreeBSD has no file capabilities.
func hasCapabilities(int) bool { return false }

// mountPoint reports whether the file or directory e is a mount point.
func mountPoint(e *dirEntry) (bool, error) {
	return e.info.id.dev != e.dir.id.dev, nil
}

// mountOf returns 0. FreeBSD needs no mount ID, because every mount has its own device number.
func mountOf(int) uint64 { return 0 }

// Flags of chflags(2) that prevent changes.
const (
	ufImmutable = 0x2
	ufAppend    = 0x4
	ufNoUnlink  = 0x10
	sfImmutable = 0x20000
	sfAppend    = 0x40000
	sfNoUnlink  = 0x100000
)

// immutableFlag describes the file flag that prevents changes to the named file in a directory, or returns "" if there
// is none. If the last argument is true, it also reports flags that only prevent removing or replacing the file.
func immutableFlag(dir int, name string, replaced bool) string {
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return ""
	}

	flags := []struct {
		bits uint32
		name string
	}{
		{ufImmutable, "uchg"},
		{sfImmutable, "schg"},
		{ufAppend, "uappnd"},
		{sfAppend, "sappnd"},
		{ufNoUnlink, "uunlnk"},
		{sfNoUnlink, "sunlnk"},
	}
	for _, f := range flags {
		blocksChange := replaced || f.bits&(ufNoUnlink|sfNoUnlink) == 0
		if st.Flags&f.bits != 0 && blocksChange {
			return fmt.Sprintf("flagged %s (to allow changes, run chflags no%s)", f.name, f.name)
		}
	}

	return ""
}

// ChangeTime returns a file's ctime, which programs cannot set. It returns the zero time unless info comes from package
// os.
func ChangeTime(info fs.FileInfo) time.Time {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return time.Time{}
	}

	return time.Unix(st.Ctimespec.Unix())
}
