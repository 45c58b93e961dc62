package command

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// maxPipeSize is the most that a pipe holds, in bytes: the default of fs.pipe-max-size on Linux.
const maxPipeSize = 1 << 20

// capture copies the output of a child that has not started yet. Call finish once that has exited, or has failed to
// start. It reports whether a background process still holds the output open.
//
// os/exec would drop what it has not read within WaitDelay, and a shortened list looks like a complete one.
func capture(child *exec.Cmd, stdout, stderr io.Writer) (finish func() (isHeld bool), err error) {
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

// copyOutputs copies stdout and stderr. When both are drained, it sends whether one is still held open.
func (std *stdio) copyOutputs(s Streams) <-chan bool {
	held := make(chan bool, 1)

	if std.err == nil {
		go func() { held <- copyOutput(s.Out, std.out) }()
		return held
	}

	// A command whose reader is gone gets SIGPIPE.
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
		_ = f.SetReadDeadline(time.Unix(1, 0)) // in the past; fails for nil
	}
}

// copyOutput copies output until EOF. Once the command has exited, it copies all that this has left, and what
// background processes add within outputDelay.
func copyOutput(to io.Writer, from *os.File) (isHeld bool) {
	_, err := io.Copy(to, from)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		left := io.LimitReader(pendingReader{from}, maxPipeSize)
		_, err = io.Copy(to, io.MultiReader(left, &drainReader{from, outputDelay}))
	}

	return errors.Is(err, os.ErrDeadlineExceeded)
}

// A pendingReader reads a non-blocking file regardless of its deadline, and ends instead of waiting.
type pendingReader struct{ from *os.File }

func (r pendingReader) Read(p []byte) (n int, err error) {
	control, err := r.from.SyscallConn()
	if err != nil {
		return 0, err
	}

	err = control.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), p) })
	if err != nil || n <= 0 {
		return 0, io.EOF // the next reader meets the cause
	}

	return n, nil
}

// A drainReader limits the total time spent waiting for data.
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
