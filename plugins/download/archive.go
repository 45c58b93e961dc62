package download

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// A member is one entry of an archive.
type member struct {
	name    string
	mode    fs.FileMode
	size    int64
	link    string // the target of a symlink or, for a regular file, of a hard link
	content io.Reader
}

// walkArchive calls a function for each entry of a zip or tar archive. It detects the format and the compression from
// the content.
//
// Keel unpacks jail images with moby/go-archive, but that library does not fit here: it writes directly to a directory,
// cannot read zip, and needs an external xz program. The members of a download replace files that are in use, so they
// must be written through host.Tree, which makes each write atomic and records it for a rollback.
func walkArchive(f *os.File, visit func(member) error) error {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	raw := bufio.NewReader(io.NewSectionReader(f, 0, size))
	magic, _ := raw.Peek(6) // a shorter file is rejected later, as an invalid tar archive
	var r io.Reader = raw
	has := func(prefix string) bool { return bytes.HasPrefix(magic, []byte(prefix)) }

	switch {
	case has("PK\x03\x04"):
		return walkZip(f, size, visit)
	case has("\x1f\x8b"):
		r, err = gzip.NewReader(raw)
	case has("BZh"):
		r = bzip2.NewReader(raw)
	case has("\xfd7zXZ\x00"):
		r, err = xz.NewReader(raw)
	case has("\x28\xb5\x2f\xfd"):
		// With a concurrency of 1, the decoder starts no goroutines, so it does not need to be closed.
		r, err = zstd.NewReader(raw, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20))
	}

	if err != nil {
		return err
	}

	return walkTar(tar.NewReader(r), visit)
}

func walkTar(r *tar.Reader, visit func(member) error) error {
	for {
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("not a valid tar or zip archive: %w", err)
		case h.Typeflag == tar.TypeXGlobalHeader: // written by git archive
			continue
		}

		entry := member{
			name:    h.Name,
			mode:    h.FileInfo().Mode(),
			size:    h.Size,
			link:    h.Linkname,
			content: r,
		}
		if err := visit(entry); err != nil {
			return err
		}
	}
}

func walkZip(f io.ReaderAt, size int64, visit func(member) error) error {
	archive, err := zip.NewReader(f, size)
	if err != nil {
		return err
	}

	for _, zipped := range archive.File {
		r, err := zipped.Open()
		if err != nil {
			return err
		}

		var target []byte
		if zipped.Mode().Type() == fs.ModeSymlink {
			target, err = io.ReadAll(io.LimitReader(r, maxName))
		}
		if err == nil {
			err = visit(member{
				name:    zipped.Name,
				mode:    zipped.Mode(),
				size:    zipped.FileInfo().Size(),
				link:    string(target),
				content: r,
			})
		}

		if err := errors.Join(err, r.Close()); err != nil {
			return err
		}
	}

	return nil
}
