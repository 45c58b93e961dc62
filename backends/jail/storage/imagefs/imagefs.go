// Package imagefs extracts the tar archives that images consist of: layers, root file systems and saved images.
//
// An archive may be hostile, so [Unpack] never runs in the agent. Package filework calls it in a confined child process
// with limited memory. An [Archive] describes the work, and a [Meter] limits how long the work may take.
package imagefs

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"

	"github.com/klauspost/compress/gzip"
	"github.com/moby/go-archive"
	"github.com/moby/go-archive/compression"
)

var (
	// ErrWrongDigest means that content does not match the digest that was announced for it.
	ErrWrongDigest = errors.New("the content does not match its digest")

	// ErrTooLarge means that an archive needs more than its MaxSize.
	ErrTooLarge = errors.New("the archive unpacks to more than its limit")
)

// bufferSize is large enough for the download, the decompression and the extraction to each work in big chunks.
const bufferSize = 256 << 10

// An Archive says where and how to extract a tar archive.
type Archive struct {
	// Dir is the destination, which must exist.
	Dir string
	// DiffID is the hexadecimal SHA-256 of the uncompressed archive. It is empty for an archive that is not a layer.
	DiffID string
	// ForOverlay converts whiteouts to the format of overlayfs. Otherwise they delete files in Dir.
	ForOverlay bool
	// MaxSize is the disk space in bytes that the files may occupy. Each file and directory is charged an extra 4 KiB.
	MaxSize int64
}

// Unpack extracts an archive, which may be compressed with gzip, bzip2, xz or zstd, and reads it to its end.
// It drops device nodes, and the extended attributes that could control overlayfs or a security module.
// After an error, the caller must discard the content of the directory.
func Unpack(from io.Reader, a Archive, meter *Meter) error {
	plain, decompressed := io.Pipe()
	defer plain.Close() //nolint:errcheck // closing ends the goroutine

	go func() { _ = decompressed.CloseWithError(a.decompress(decompressed, meter.input(from))) }()

	buffered := bufio.NewReaderSize(meter.awaited(plain), bufferSize)
	if err := a.extract(newFilter(buffered, a, meter)); err != nil {
		return err
	}

	// The checksums are only known at the end of the stream, which may be long after the last entry.
	_, err := io.Copy(io.Discard, buffered)

	return err
}

// decompress writes the uncompressed archive to the writer, and verifies its diff ID, which is the digest of the
// uncompressed data. Layers are stored under their diff IDs, so without this check one image could replace the files of
// another.
func (a Archive) decompress(to io.Writer, from io.Reader) error {
	plain, err := newDecompressor(from)
	if err != nil {
		return err
	}
	defer plain.Close() //nolint:errcheck // read-only

	sum := sha256.New()
	limited := &io.LimitedReader{R: plain, N: a.MaxSize}

	buffered := bufio.NewWriterSize(to, bufferSize)
	if a.DiffID == "" {
		_, err = buffered.ReadFrom(limited)
	} else {
		_, err = buffered.ReadFrom(io.TeeReader(limited, sum))
	}

	switch {
	case limited.N <= 0:
		return ErrTooLarge
	case err != nil:
		return err
	case a.DiffID != "" && hex.EncodeToString(sum.Sum(nil)) != a.DiffID:
		return ErrWrongDigest
	default:
		return buffered.Flush()
	}
}

// newDecompressor detects the compression of r, and returns a reader for the uncompressed data. For gzip, it uses a
// faster implementation than go-archive does.
func newDecompressor(r io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(r, bufferSize)

	head, err := buffered.Peek(len("\x1f\x8b\x08"))

	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, err
	case compression.Detect(head) == compression.Gzip:
		return gzip.NewReader(buffered)
	default:
		return compression.DecompressStream(buffered)
	}
}

func (a Archive) extract(filtered io.Reader) error {
	options := &archive.TarOptions{NoLchown: os.Geteuid() != 0, BestEffortXattrs: true}

	if !a.ForOverlay {
		_, err := archive.UnpackLayer(a.Dir, filtered, options)
		return err
	}

	options.WhiteoutFormat = archive.OverlayWhiteoutFormat

	return archive.Unpack(filtered, a.Dir, options)
}
