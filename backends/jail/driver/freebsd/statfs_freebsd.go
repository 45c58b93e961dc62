package freebsd

import "golang.org/x/sys/unix"

// mountedAt returns the source, such as the dataset name, of the file system that holds dir. It returns "" on error.
func mountedAt(dir string) string {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return ""
	}

	return unix.ByteSliceToString(st.Mntfromname[:])
}
