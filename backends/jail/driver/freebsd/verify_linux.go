package freebsd

import (
	"io/fs"
	"syscall"
)

// identityOf returns the identity of a file. On Linux, the driver only runs in tests, and stat(2) has no generation.
func identityOf(info fs.FileInfo) fileIdentity {
	return fileIdentity{inode: info.Sys().(*syscall.Stat_t).Ino, generation: 0}
}
