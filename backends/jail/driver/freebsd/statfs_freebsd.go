package freebsd

import "golang.org/x/sys/unix"

// mountedAt returns the source of the file system that has a directory, or "" if that is unknown.
func mountedAt(dir string) string {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return ""
	}

	return unix.ByteSliceToString(st.Mntfromname[:])
}
