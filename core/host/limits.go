package host

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"

	"golang.org/x/sys/unix"
)

// Users can make their files as large as they like, and Keel reads those under the host lock.
const (
	// maxCopied is the size of the largest file that is hashed or copied for a record, in bytes.
	maxCopied = 1 << 30
	// maxSparse is the same for a file that is mostly holes, and so costs its owner nothing.
	maxSparse = 4 << 20
	// maxNames limits the entries of a directory that is listed.
	maxNames = 1_000_000
)

// IsOversized reports whether a change to the content at path would be recorded without a copy. It is false for what
// cannot be opened, because recording that fails.
func (v *View) IsOversized(path string, follow bool) bool {
	p, err := v.walk(path, walkOptions{follow: follow})
	if err != nil {
		return false
	}
	defer p.close()

	if !p.there || p.info.size <= maxSparse {
		return false
	}

	f, err := p.open()
	if err != nil {
		return false
	}
	defer f.close()

	return f.isOversized()
}

// isOversized reports whether a regular file must be neither hashed nor copied.
func (f *file) isOversized() bool {
	return f.info.size > maxCopied || (f.info.size > maxSparse && f.isMostlyHoles())
}

func (f *file) isMostlyHoles() bool {
	const blockSize = 512 // of st_blocks

	var st unix.Stat_t
	if err := unix.Fstat(f.fd, &st); err != nil || st.Blocks*blockSize > f.info.size/16 {
		return false
	}

	// A compressed file has few blocks too.
	hole, err := unix.Seek(f.fd, 0, unix.SEEK_HOLE)

	return err == nil && hole < f.info.size
}

// asOpened reads no more than the file held when it was opened, however it grows.
func (f *file) asOpened() io.ReadSeeker { return io.NewSectionReader(readerAt(f.fd), 0, f.info.size) }

func (f *file) checksum() (string, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, f.asOpened())

	return hex.EncodeToString(sum.Sum(nil)), err
}

// stamp stands in for the checksum of an oversized file.
func (f *file) stamp() string {
	return fmt.Sprintf("%d bytes, modified at %d", f.info.size, f.info.modTime.UnixNano())
}
