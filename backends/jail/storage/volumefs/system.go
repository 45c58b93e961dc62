package volumefs

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// identify returns the identity of a file, and whether it has several hard links.
func identify(info fs.FileInfo) (id fileID, linked bool) {
	st := info.Sys().(*syscall.Stat_t)

	return fileID{device: st.Dev, inode: st.Ino}, st.Nlink > 1
}

func ownerOf(info fs.FileInfo) (uid, gid int) {
	st := info.Sys().(*syscall.Stat_t)

	return int(st.Uid), int(st.Gid)
}

func makeFIFO(path string) error { return unix.Mkfifo(path, 0o600) }

func getXattr(path, name string) ([]byte, error) {
	return readSized(func(buffer []byte) (int, error) { return unix.Lgetxattr(path, name, buffer) })
}

func getFileXattr(file *os.File, name string) ([]byte, error) {
	return readSized(func(buffer []byte) (int, error) { return unix.Fgetxattr(int(file.Fd()), name, buffer) })
}

// readSized asks a system call for the size of its result, and then for the result.
func readSized(call func(buffer []byte) (int, error)) ([]byte, error) {
	var buffer []byte

	size, err := call(nil)
	if err == nil && size > 0 {
		buffer = make([]byte, size)
		size, err = call(buffer)
	}

	switch {
	case errors.Is(err, unix.EOPNOTSUPP):
		return nil, nil
	case errors.Is(err, unix.ERANGE), errors.Is(err, errNoXattr):
		return nil, errChanged
	case err != nil:
		return nil, err
	}

	return buffer[:size], nil
}
