package proxy

import (
	"io"
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A socket reads or writes without announcing its system calls to Go's scheduler. They never
// block, but a send to a jail runs the receiver's network stack, which takes long enough for the
// scheduler to wake other threads. Avoiding that saves a quarter of the CPU time per request.
// It is not safe for concurrent use.
type socket struct {
	raw     syscall.RawConn
	attempt func(fd uintptr) bool

	// The current call.
	trap  uintptr
	data  []byte
	n     uintptr
	errno syscall.Errno
}

func newSocket(conn *net.TCPConn) io.ReadWriter {
	raw, err := conn.SyscallConn()
	if err != nil {
		return conn
	}
	s := &socket{raw: raw}
	s.attempt = func(fd uintptr) bool {
		for s.errno = unix.EINTR; s.errno == unix.EINTR; {
			s.n, _, s.errno = unix.RawSyscall6(s.trap, fd, uintptr(unsafe.Pointer(unsafe.SliceData(s.data))), uintptr(len(s.data)), unix.MSG_NOSIGNAL, 0, 0)
		}
		return s.errno != unix.EAGAIN
	}
	return s
}

func (s *socket) result(err error) (int, error) {
	if err != nil {
		return 0, err
	} else if s.errno != 0 {
		return 0, s.errno
	}
	return int(s.n), nil
}

func (s *socket) Read(p []byte) (int, error) {
	s.trap, s.data = unix.SYS_RECVFROM, p
	n, err := s.result(s.raw.Read(s.attempt))
	if n == 0 && err == nil && len(p) > 0 {
		err = io.EOF
	}
	return n, err
}

func (s *socket) Write(p []byte) (written int, err error) {
	for n := 0; written < len(p) && err == nil; written += n {
		s.trap, s.data = unix.SYS_SENDTO, p[written:]
		n, err = s.result(s.raw.Write(s.attempt))
	}
	return written, err
}
