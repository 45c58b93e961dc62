package command

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// maxPipeSize is the largest capacity of a pipe, in bytes: the default of fs.pipe-max-size on Linux.
const maxPipeSize = 1 << 20

// capture arranges for the output of child, which must not have started yet, to be copied to stdout
// and stderr. Call finish once child has exited or failed to start. finish waits for the remaining
// output, and reports whether a background process still holds a pipe open.
func capture(child *exec.Cmd, stdout, stderr io.Writer) (finish func() (isHeld bool), err error) {
	// Do not let os/exec do the copying: it drops output that it has not read within WaitDelay, so
	// a caller could mistake a truncated list for a complete one.
	var files stdio

	if err := files.outputPipes(child); err != nil {
		closeAll(append(files.child, files.out, files.err)...)
		return nil, err
	}

	held := files.copyOutputs(Streams{Out: stdout, Err: stderr})

	return func() bool {
		closeAll(files.child...)
		files.stopCopying()

		return <-held
	}, nil
}

// copyOutputs starts copying the command's stdout and stderr to s. When both copies have ended, the returned channel
// receives whether a background process still holds either stream open.
func (std *stdio) copyOutputs(s Streams) <-chan bool {
	held := make(chan bool, 1)

	if std.err == nil {
		go func() { held <- copyOutput(s.Out, std.out) }()
		return held
	}

	// Close the pipe when the copy ends, so that a command whose reader is gone gets SIGPIPE.
	copyAndClose := func(to io.Writer, from *os.File) bool {
		defer closeAll(from)
		return copyOutput(to, from)
	}

	errHeld := make(chan bool)

	go func() { errHeld <- copyAndClose(s.Err, std.err) }()

	go func() {
		outHeld := copyAndClose(s.Out, std.out)
		held <- <-errHeld || outHeld
	}()

	return held
}

// stopCopying unblocks the output copiers after the command has exited.
func (std *stdio) stopCopying() {
	for _, f := range []*os.File{std.out, std.err} {
		_ = f.SetReadDeadline(time.Unix(1, 0)) // a deadline in the past; harmless for a nil file
	}
}

// copyOutput copies a command's output from a pipe until EOF. Once the command has exited (see
// stopCopying), it drains the pipe and waits at most outputDelay for more. It returns true if it
// gave up because a background process still holds the pipe open.
func copyOutput(to io.Writer, from *os.File) (isHeld bool) {
	_, err := io.Copy(to, from)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		left := io.LimitReader(pendingReader{from}, maxPipeSize)
		_, err = io.Copy(to, io.MultiReader(left, &drainReader{from, outputDelay}))
	}

	return errors.Is(err, os.ErrDeadlineExceeded)
}

// A pendingReader reads the data that is already buffered in a non-blocking file, even after the file's deadline has
// passed. It returns EOF instead of waiting for more.
type pendingReader struct{ from *os.File }

func (r pendingReader) Read(p []byte) (n int, err error) {
	control, err := r.from.SyscallConn()
	if err != nil {
		return 0, err
	}

	err = control.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), p) })
	if err != nil || n <= 0 {
		return 0, io.EOF // a real error recurs in the drainReader that follows
	}

	return n, nil
}

// A drainReader is a reader that limits the total time that all its reads may wait for data.
type drainReader struct {
	from *os.File
	left time.Duration
}

func (r *drainReader) Read(p []byte) (n int, err error) {
	began := time.Now() //nolint:forbidigo // I/O deadlines use the real clock
	if err := r.from.SetReadDeadline(began.Add(r.left)); err != nil {
		return 0, err
	}

	n, err = r.from.Read(p)
	r.left -= time.Since(began)

	return n, err
}
