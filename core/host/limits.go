package host

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"

	"golang.org/x/sys/unix"
)

// These limits keep a user from stalling Keel. Users can make their files as large as they like, and Keel reads those
// files while it holds the host lock.
const (
	// maxCopied is the size of the largest file that is hashed or copied for a record, in bytes.
	maxCopied = 1 << 30
	// maxSparse replaces maxCopied for a file that is mostly holes, because such a file costs its owner no disk space.
	maxSparse = 4 << 20
	// maxNames limits the entries of a directory that is listed.
	maxNames = 1_000_000
)

// IsOversized reports whether the file at path is too large to copy, so that an undo record would not include its
// content. It returns false if the file cannot be opened, because recording a change to that file fails anyway.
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

// isOversized reports whether a regular file is too large to hash or copy.
func (f *file) isOversized() bool {
	return f.info.size > maxCopied || (f.info.size > maxSparse && f.isMostlyHoles())
}

func (f *file) isMostlyHoles() bool {
	const blockSize = 512 // of st_blocks

	var st unix.Stat_t
	if err := unix.Fstat(f.fd, &st); err != nil || st.Blocks*blockSize > f.info.size/16 {
		return false
	}

	// A compressed file has few blocks too, so check that there really is a hole.
	hole, err := unix.Seek(f.fd, 0, unix.SEEK_HOLE)

	return err == nil && hole < f.info.size
}

// asOpened returns a reader that stops at the size that the file had when it was opened, even if the file has grown
// since.
func (f *file) asOpened() io.ReadSeeker { return io.NewSectionReader(readerAt(f.fd), 0, f.info.size) }

func (f *file) checksum() (string, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, f.asOpened())

	return hex.EncodeToString(sum.Sum(nil)), err
}

// stamp returns the size and modification time of an oversized file, as a substitute for its checksum.
func (f *file) stamp() string {
	return fmt.Sprintf("%d bytes, modified at %d", f.info.size, f.info.modTime.UnixNano())
}
