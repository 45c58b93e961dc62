package volumefs

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// errNoXattr is the error for an extended attribute that a file does not have.
const errNoXattr = unix.ENODATA

// allocatedShare returns the bytes that a file occupies, divided among its hard links.
func allocatedShare(info fs.FileInfo) int64 {
	st := info.Sys().(*syscall.Stat_t)

	return st.Blocks * blockUnit / max(1, int64(st.Nlink))
}

func listXattrs(path string) ([]string, error) {
	list, err := readSized(func(buffer []byte) (int, error) { return unix.Llistxattr(path, buffer) })

	return splitNames(list), err
}

func setXattr(path, name string, value []byte) error {
	return unix.Lsetxattr(path, name, value, 0)
}

// stampsNeedFlush says whether a file must be flushed before its change time reflects all writes. Linux does not need
// that.
const stampsNeedFlush = false

// flush ensures that earlier writes to a file have completed, and that every later write changes the file's change
// time.
func flush(file *os.File) error {
	// A write through a memory mapping only updates the change time if its page is clean.
	if err := unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return err
	}

	_, _ = file.Seek(0, unix.SEEK_DATA) // takes the inode lock, which waits for writes in progress

	return nil
}

// syncFileSystem writes out what is cached for the file system of a directory.
func syncFileSystem(dir string) error {
	file, err := os.Open(dir)
	if err != nil {
		return err
	}

	return errors.Join(unix.Syncfs(int(file.Fd())), file.Close())
}

func listFileXattrs(file *os.File) ([]string, error) {
	list, err := readSized(func(buffer []byte) (int, error) {
		return unix.Flistxattr(int(file.Fd()), buffer)
	})

	return splitNames(list), err
}
