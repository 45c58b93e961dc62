package logfile

import (
	"io/fs"
	"syscall"
	"unsafe"
)

// currentDirectory is AT_FDCWD of openat(2), which is the same on Linux and FreeBSD.
const currentDirectory = -100

// A file is the current file of a log. A Writer opens it for each write, because another Writer or an operator may
// have renamed or deleted it. If the file stayed open, deleting the log of a silent jail would free no space.
//
// The methods use system calls directly, because package os allocates memory for each file that it opens. Go collects
// garbage only once there is 4 MiB of it, which is several times what a jail costs otherwise.
type file struct {
	path  string
	cPath []byte // path with a NUL at its end
	fd    int
	info  syscall.Stat_t // as of the last call of open
}

func newFile(path string) file {
	return file{path: path, cPath: []byte(path + "\x00")}
}

// open opens the file for appending, and creates it if it is missing. After a success, the caller must call close.
func (f *file) open() error {
	const flags = syscall.O_RDWR | syscall.O_APPEND | syscall.O_CREAT | syscall.O_CLOEXEC

	dir := currentDirectory

	fd, _, errno := syscall.Syscall6(syscall.SYS_OPENAT, uintptr(dir), uintptr(unsafe.Pointer(&f.cPath[0])), flags, 0o600, 0, 0)
	if errno != 0 {
		return f.wrap("open", errno)
	}

	f.fd = int(fd)

	err := syscall.Fstat(f.fd, &f.info)
	if err != nil {
		f.close()
	}

	return f.wrap("stat", err)
}

func (f *file) close() {
	_ = syscall.Close(f.fd) // logs are not synced
}

// write appends data. If that fails, it returns how many bytes it has written.
func (f *file) write(data []byte) (written int, err error) {
	for written < len(data) {
		n, err := syscall.Write(f.fd, data[written:])
		if err != nil {
			return written, f.wrap("write", err)
		}

		written += n
	}

	return written, nil
}

// readEnd fills buf with the last bytes of the file, and reports whether there were enough.
func (f *file) readEnd(buf []byte) bool {
	n, err := syscall.Pread(f.fd, buf, f.info.Size-int64(len(buf)))
	return err == nil && n == len(buf)
}

func (f *file) truncate(size int64) error {
	return f.wrap("truncate", syscall.Ftruncate(f.fd, size))
}

func (f *file) wrap(op string, err error) error {
	if err == nil {
		return nil
	}

	return &fs.PathError{Op: op, Path: f.path, Err: err}
}
