package host

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"

	"golang.org/x/sys/unix"
)

// seekable returns the reader as an io.ReadSeeker, together with its current position. The last result is false if the
// reader cannot seek.
func seekable(r io.Reader) (s io.ReadSeeker, start int64, ok bool) {
	s, ok = r.(io.ReadSeeker)
	if !ok {
		return nil, 0, false
	}

	start, err := s.Seek(0, io.SeekCurrent)
	return s, start, err == nil // an *os.File for a pipe has a Seek method, but the call fails
}

// sameAs reports whether the existing file's content equals the reader's content from the given offset on. It then
// rewinds the reader to that offset.
func (w *write) sameAs(r io.ReadSeeker, start int64) (bool, error) {
	end, err := r.Seek(0, io.SeekEnd)
	if err != nil {
		return false, err
	}

	if _, err := r.Seek(start, io.SeekStart); err != nil {
		return false, err
	}

	if end-start != w.old.info.size {
		return false, nil
	}

	same, err := equal(w.old, r)
	if err != nil {
		return false, err
	}

	_, err = r.Seek(start, io.SeekStart)
	return same, err
}

// equal reports whether a file holds exactly the content of r.
func equal(f *file, r io.Reader) (bool, error) {
	size := min(f.info.size+1, 64<<10)
	want := make([]byte, size)
	have := make([]byte, size)
	content := all(f.fd)

	for {
		n, err := io.ReadFull(r, want)
		if err != nil && !atEnd(err) {
			return false, err
		}

		m, err := io.ReadFull(content, have)
		if err != nil && !atEnd(err) {
			return false, err
		}
		if !bytes.Equal(want[:n], have[:m]) {
			return false, nil
		}
		if n < len(want) {
			return true, nil
		}
	}
}

func atEnd(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// all returns a reader for the whole content of an open file. The reader does not move the file's offset.
func all(fd int) io.ReadSeeker { return io.NewSectionReader(readerAt(fd), 0, math.MaxInt64) }

// readerAt reads a file by its descriptor.
type readerAt int

func (fd readerAt) ReadAt(b []byte, off int64) (n int, err error) {
	for n < len(b) {
		read := 0
		err := retryEINTR(func() (err error) {
			read, err = unix.Pread(int(fd), b[n:], off+int64(n))
			return err
		})
		if err != nil {
			return n, err
		}

		if read == 0 {
			return n, io.EOF
		}

		n += read
	}

	return n, nil
}

// copyAll copies r to an open file until ctx is done.
func copyAll(ctx context.Context, fd int, r io.Reader) error {
	_, err := io.Copy(&chunkWriter{fd: fd, ctxErr: ctx.Err}, r)
	return err
}

// A chunkWriter writes to an open file in chunks, and stops between two chunks if its context is done.
type chunkWriter struct {
	fd     int
	ctxErr func() error
}

const chunkSize = 1 << 20

func (w *chunkWriter) Write(b []byte) (n int, err error) {
	for n < len(b) {
		next := b[n:min(n+chunkSize, len(b))]

		if err := w.ctxErr(); err != nil {
			return n, err
		}
		if err := writeFD(w.fd, next); err != nil {
			return n, err
		}

		n += len(next)
	}

	return n, nil
}
