package image

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"sync/atomic"

	"github.com/klauspost/compress/gzip"
	"github.com/moby/go-archive"
	"github.com/moby/go-archive/compression"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

// entryCost is charged for each archive entry, so that the size limit also bounds inodes.
const entryCost = 4096

// bufferSize lets the download, the decompression and the extraction each do much at a time.
const bufferSize = 256 << 10

var errWrongDigest = errors.New("the content does not match its digest")

// A budget is the disk space that one image may take. It is safe for concurrent use.
type budget struct {
	left     atomic.Int64 // bytes
	exceeded error
}

// newBudget leaves MinFreeSpace, and the given bytes for what is written elsewhere.
func (s *Store) newBudget(ctx context.Context, elsewhere int64) (*budget, error) {
	free, err := s.o.Driver.Datasets.Free(ctx)
	available := free - storage.MinFreeSpace - elsewhere

	b := &budget{}
	b.left.Store(min(available, s.o.MaxSize))

	if available < s.o.MaxSize {
		b.exceeded = fmt.Errorf("%w: %d MiB are free, and %d MiB must stay free: run keel image prune, or remove volumes",
			driver.ErrNoSpace, free>>20, storage.MinFreeSpace>>20)
	} else {
		b.exceeded = fmt.Errorf("the image unpacks to more than %d MiB: raise the agent's --max-image-size if that is expected",
			s.o.MaxSize>>20)
	}

	return b, err
}

// spend charges one archive entry.
func (b *budget) spend(size int64) error {
	if size < 0 || size > b.left.Load() || b.left.Add(-size-entryCost) < 0 {
		return b.exceeded
	}

	return nil
}

// An unpacker extracts untrusted archives into one directory.
type unpacker struct {
	dir    string
	budget *budget

	// layer, if set, is the name of a layer that is stored by itself. Its whiteouts are then converted, not applied.
	layer string
	// plainOnly drops everything but regular files and directories.
	plainOnly bool
}

// archive extracts a possibly compressed tar archive and reads it to its end.
func (u unpacker) archive(r io.Reader) error {
	plain, err := decompress(r)
	if err != nil {
		return err
	}
	defer plain.Close() //nolint:errcheck // read-only

	pr, pw := io.Pipe()
	unpacked := make(chan error, 1)

	go func() {
		err := u.extract(bufio.NewReaderSize(pr, bufferSize))

		_ = pr.CloseWithError(err)
		unpacked <- err
	}()

	err = u.copyVerified(pw, plain)
	_ = pw.CloseWithError(err)

	return cmp.Or(err, <-unpacked)
}

// decompress has a faster gzip than that of the library.
func decompress(r io.Reader) (io.ReadCloser, error) {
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

func (u unpacker) extract(filtered io.Reader) error {
	options := &archive.TarOptions{NoLchown: os.Geteuid() != 0, BestEffortXattrs: true}

	if u.layer == "" {
		_, err := archive.UnpackLayer(u.dir, filtered, options)
		return err
	}

	options.WhiteoutFormat = archive.OverlayWhiteoutFormat

	return archive.Unpack(filtered, u.dir, options)
}

// copyVerified filters an archive. It checks the name of a layer, or one image could replace the files of another.
func (u unpacker) copyVerified(to io.Writer, plain io.Reader) error {
	sum := sha256.New()
	if u.layer != "" {
		plain = io.TeeReader(plain, sum)
	}

	limited := &io.LimitedReader{R: plain, N: u.budget.left.Load()}
	buffered := bufio.NewWriterSize(to, bufferSize)

	err := u.filter(tar.NewReader(limited), tar.NewWriter(buffered))
	if err == nil {
		_, err = io.Copy(io.Discard, limited) // past the end marker, the decompressor verifies its checksum
	}

	switch {
	case limited.N <= 0:
		return u.budget.exceeded
	case err != nil:
		return err
	case u.layer != "" && hex.EncodeToString(sum.Sum(nil)) != u.layer:
		return errWrongDigest
	default:
		return buffered.Flush()
	}
}

// filter copies an archive within the size budget. It drops device nodes, and extended
// attributes that could control overlayfs or a security module.
func (u unpacker) filter(in *tar.Reader, out *tar.Writer) error {
	buffer := make([]byte, 32<<10)

	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Flush()
		}
		if err != nil {
			return err
		}

		if err := u.budget.spend(h.Size); err != nil {
			return err
		}

		switch h.Typeflag {
		case tar.TypeGNUSparse:
			h.Typeflag = tar.TypeReg
		case tar.TypeReg, tar.TypeDir:
		case tar.TypeLink, tar.TypeSymlink, tar.TypeFifo:
			if u.plainOnly {
				continue
			}
		default:
			continue
		}

		maps.DeleteFunc(h.PAXRecords, func(key, _ string) bool {
			isOrdinary := strings.HasPrefix(key, "SCHILY.xattr.user.") && !strings.HasPrefix(key, "SCHILY.xattr.user.overlay.")

			return key != "SCHILY.xattr.security.capability" && !isOrdinary
		})

		err = out.WriteHeader(&tar.Header{
			Typeflag:   h.Typeflag,
			Name:       h.Name,
			Linkname:   h.Linkname,
			Size:       h.Size,
			Mode:       h.Mode,
			Uid:        h.Uid,
			Gid:        h.Gid,
			ModTime:    h.ModTime,
			PAXRecords: h.PAXRecords,
		})
		if err != nil {
			return err
		}

		if _, err := io.CopyBuffer(out, in, buffer); err != nil {
			return err
		}
	}
}
