package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const accessACL = "system.posix_acl_access"

// aclOf returns an open file's ACL, or nil.
func aclOf(fd int) (acl, error) {
	return aclBy(func(buf []byte) (int, error) { return unix.Fgetxattr(fd, accessACL, buf) })
}

// aclAt returns the ACL of the named file in a directory, or nil. It reads the ACL through /proc, because that needs no
// read permission for the file. If /proc is not mounted, it opens the file instead.
func aclAt(dir int, name string) (acl, error) {
	path := fmt.Sprintf("/proc/self/fd/%d/%s", dir, name)
	a, err := aclBy(func(buf []byte) (int, error) { return unix.Lgetxattr(path, accessACL, buf) })
	if !errors.Is(err, unix.ENOENT) {
		return a, err
	}

	fd, err := openat(dir, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	defer closeFD(fd)

	return aclOf(fd)
}

func aclBy(get func([]byte) (int, error)) (acl, error) {
	value, err := attrBy(get)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	return parseACL(value)
}

// attrBy reads an extended attribute of unknown size. It calls the given function with ever larger buffers until the
// value fits.
func attrBy(get func([]byte) (int, error)) ([]byte, error) {
	for size := 256; ; size *= 4 {
		buf := make([]byte, size)
		n, err := get(buf)
		if !errors.Is(err, unix.ERANGE) || size > 1<<20 {
			return buf[:max(n, 0)], err
		}
	}
}

// setACL sets an open file's ACL, which also sets the file's permission bits. A nil ACL removes the file's ACL, such as
// one that a new file has inherited from its directory.
func setACL(fd int, a acl) error {
	if a != nil {
		return retryEINTR(func() error { return unix.Fsetxattr(fd, accessACL, a.encode(), 0) })
	}

	err := retryEINTR(func() error { return unix.Fremovexattr(fd, accessACL) })
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}

	return err
}

// keepsXattr reports whether an extended attribute is copied when a file gets new content. User attributes and security
// labels are copied. Attributes that certify the old content, such as capabilities, are not.
func keepsXattr(name string) bool {
	return strings.HasPrefix(name, "user.") || name == "security.selinux" || strings.HasPrefix(name, "security.SMACK64")
}

// xattrNames lists the extended attributes of an open file.
func xattrNames(fd int) ([]string, error) {
	list, err := attrBy(func(buf []byte) (int, error) { return unix.Flistxattr(fd, buf) })
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return nil, fmt.Errorf("list attributes: %w", err)
	}

	return strings.FieldsFunc(string(list), func(r rune) bool { return r == 0 }), nil
}

func readXattrs(fd int) (map[string][]byte, error) {
	names, err := xattrNames(fd)
	values := map[string][]byte{}
	for _, name := range names {
		values[name], err = attrBy(func(buf []byte) (int, error) { return unix.Fgetxattr(fd, name, buf) })
		if err != nil {
			break
		}
	}

	delete(values, "security.evm") // valid only for this inode, so it cannot be restored on another
	return values, err
}

func writeXattrs(fd int, values map[string][]byte) error {
	for name, value := range values {
		if err := retryEINTR(func() error { return unix.Fsetxattr(fd, name, value, 0) }); err != nil {
			return fmt.Errorf("set attribute %s: %w", name, err)
		}
	}

	return nil
}

// copyXattrs copies the extended attributes that keepsXattr selects to a new file. It returns the names of the
// attributes that it did not copy, apart from the ACL.
func copyXattrs(from, to int) (left []string, err error) {
	names, err := xattrNames(from)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		if name == accessACL {
			continue
		}

		if !keepsXattr(name) {
			left = append(left, name)
			continue
		}

		if err := copyXattr(from, to, name); err != nil {
			return nil, fmt.Errorf("keep attribute %s: %w", name, err)
		}
	}

	slices.Sort(left)
	return left, nil
}

func copyXattr(from, to int, name string) error {
	value, err := attrBy(func(buf []byte) (int, error) { return unix.Fgetxattr(from, name, buf) })
	if err != nil {
		return err
	}

	got, err := attrBy(func(buf []byte) (int, error) { return unix.Fgetxattr(to, name, buf) })
	if err == nil && string(got) == string(value) {
		return nil // the kernel has set this label already
	}

	return retryEINTR(func() error { return unix.Fsetxattr(to, name, value, 0) })
}

// setLabel sets the SELinux label of an open file.
func setLabel(fd int, label string) error {
	return retryEINTR(func() error {
		return unix.Fsetxattr(fd, "security.selinux", append([]byte(label), 0), 0)
	})
}

// hasCapabilities reports whether a program has file capabilities. The kernel removes them when the owner changes.
func hasCapabilities(fd int) bool {
	n, err := unix.Fgetxattr(fd, "security.capability", nil)
	return err == nil && n > 0
}

// mountPoint reports whether the file or directory e is a mount point. Before Linux 5.8, it detects
// only directories.
func mountPoint(e *dirEntry) (bool, error) {
	var st unix.Statx_t
	err := retryEINTR(func() error { return unix.Statx(e.dir.fd, e.name, statxFlags, unix.STATX_TYPE, &st) })
	if err != nil && !errors.Is(err, unix.ENOSYS) {
		return false, err
	}

	if st.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, nil
	}

	// If an old kernel hides that a file is mounted, the rename that would replace the file fails
	// instead.
	return e.info.IsDir() && e.info.id.dev != e.dir.id.dev, nil
}

// mountOf returns the mount ID as listed in mountinfo, or 0 if it is unavailable.
func mountOf(fd int) uint64 {
	var st unix.Statx_t
	err := retryEINTR(func() error { return unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_MNT_ID, &st) })
	if err == nil && st.Mask&unix.STATX_MNT_ID != 0 {
		return st.Mnt_id
	}

	info, _ := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", fd)) // Linux before 5.8
	_, rest, _ := strings.Cut(string(info), "mnt_id:")
	id, _, _ := strings.Cut(rest, "\n")

	n, err := strconv.ParseUint(strings.TrimSpace(id), 10, 64)
	if err != nil {
		return 0
	}

	return n
}

const statxFlags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT

// immutableFlag describes the file attribute that prevents changing or replacing the named file in a directory. It
// returns "" if there is none.
func immutableFlag(dir int, name string, _ bool) string {
	var st unix.Statx_t
	if err := unix.Statx(dir, name, statxFlags, unix.STATX_TYPE, &st); err != nil {
		return ""
	}

	switch {
	case st.Attributes&unix.STATX_ATTR_IMMUTABLE != 0:
		return "immutable (to allow changes, run chattr -i)"
	case st.Attributes&unix.STATX_ATTR_APPEND != 0:
		return "append-only (to allow changes, run chattr -a)"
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

	return time.Unix(st.Ctim.Unix())
}
