package freebsd

import (
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

// mountedAt returns the source, such as the dataset name, of the file system that holds dir. It returns "" on error.
func mountedAt(dir string) string {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return ""
	}

	return unix.ByteSliceToString(st.Mntfromname[:])
}

// identityOf returns the identity of a file. Only root can read its generation number.
func identityOf(info fs.FileInfo) fileIdentity {
	st := info.Sys().(*syscall.Stat_t)

	return fileIdentity{inode: st.Ino, generation: st.Gen}
}
