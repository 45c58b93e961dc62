package output

import (
	"errors"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// Stream wraps standard output. It remembers the first write error and rejects all later
// writes.
type Stream struct {
	w io.Writer

	mu      sync.Mutex
	used    bool
	onError func()
	err     error
}

// NewStream wraps w.
func NewStream(w io.Writer) *Stream { return &Stream{w: w} }

// Unwrap lets report.PainterFor detect a terminal.
func (o *Stream) Unwrap() io.Writer { return o.w }

// OnError sets the function to call after a failed write.
func (o *Stream) OnError(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.onError = f
}

func (o *Stream) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.used = true
	if o.err != nil {
		return 0, o.err
	}
	n, err := o.w.Write(p)
	if err != nil {
		o.err = err
		if o.onError != nil {
			o.onError()
		}
	}
	return n, err
}

// Used reports whether a write was attempted.
func (o *Stream) Used() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.used
}

// Err returns the error of the failed write, if any.
func (o *Stream) Err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// Stdout returns standard output, or a writer that fails if the process was
// started without one. In that case Go opens /dev/null for reading and writing, where
// output would be lost without an error.
func Stdout() io.Writer {
	if nullReadWrite(1) && !nullReadWrite(0) { // daemons redirect all three streams to /dev/null
		return closedWriter{}
	}
	return os.Stdout
}

// closedWriter fails like a closed standard output.
type closedWriter struct{}

func (closedWriter) Write([]byte) (int, error) {
	return 0, errors.New("it is closed, or /dev/null that is open for reading too; write to /dev/null with >/dev/null")
}

// nullReadWrite reports whether fd is /dev/null, open for reading and writing.
func nullReadWrite(fd int) bool {
	var null, it unix.Stat_t
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	return errors.Join(err, unix.Stat(os.DevNull, &null), unix.Fstat(fd, &it)) == nil &&
		flags&unix.O_ACCMODE == unix.O_RDWR && it.Mode&unix.S_IFMT == unix.S_IFCHR && it.Rdev == null.Rdev
}
