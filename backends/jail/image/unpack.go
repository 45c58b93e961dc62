package image

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/moby/go-archive"
	"github.com/moby/go-archive/compression"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
)

// entryCost is charged for each archive entry, so that the size limit also bounds inodes.
const entryCost = 4096

// An unpacker extracts untrusted archives into one directory.
type unpacker struct {
	dir      string
	budget   int64 // remaining bytes
	tooLarge error
	free     int64       // on the disk, at the beginning
	cache    *layerCache // nil for an image that is not downloaded
	// plainOnly drops everything but regular files and directories.
	plainOnly bool
}

func (s *Store) newUnpacker(ctx context.Context, dir string) (*unpacker, error) {
	u := &unpacker{dir: dir, budget: s.o.MaxSize}
	u.tooLarge = fmt.Errorf(
		"the image unpacks to more than %d MiB: raise the agent's --max-image-size if that is expected",
		s.o.MaxSize>>20)

	var err error
	u.free, err = s.o.Driver.Datasets.Free(ctx)
	u.leaveFree(0)

	return u, err
}

// leaveFree lowers the budget, so that MinFreeSpace is left after these bytes were written elsewhere.
func (u *unpacker) leaveFree(bytes int64) {
	if available := u.free - storage.MinFreeSpace - bytes; available < u.budget {
		u.budget = available
		u.tooLarge = fmt.Errorf("%w: %d MiB are free, and %d MiB must stay free: run keel image prune, or remove volumes",
			driver.ErrNoSpace, u.free>>20, storage.MinFreeSpace>>20)
	}
}

// create creates the dataset of an image, unless it exists.
func (s *Store) create(ctx context.Context, id string, fill func(*unpacker) error) error {
	return s.o.Driver.Datasets.Create(ctx, s.dataset(id), 0, func(dir string) error {
		u, err := s.newUnpacker(ctx, dir)
		if err != nil {
			return err
		}

		return fill(u)
	})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// image applies all layers and verifies their digests. progress receives the size of each
// compressed chunk, and the total.
func (u *unpacker) image(ctx context.Context, img v1.Image, progress func(n int, total int64)) error {
	manifest, err := img.Manifest()
	if err != nil {
		return err
	}

	var total int64
	for _, l := range manifest.Layers {
		total += l.Size
	}

	count := writerFunc(func(p []byte) (int, error) {
		progress(len(p), total)
		return len(p), ctx.Err()
	})
	for _, l := range manifest.Layers {
		if err := u.layer(ctx, img, l, count); err != nil {
			return fmt.Errorf("%w (layer %s)", err, l.Digest)
		}
	}

	return nil
}

func (u *unpacker) layer(ctx context.Context, img v1.Image, desc v1.Descriptor, count io.Writer) error {
	if desc.Size > u.budget {
		return u.tooLarge
	}

	layer, err := img.LayerByDigest(desc.Digest)
	if err != nil {
		return err
	}

	unpack := func(blob io.Reader) error { return u.blob(blob, desc, count) }

	if u.cache == nil {
		blob, err := layer.Compressed()
		if err != nil {
			return err
		}
		defer blob.Close() //nolint:errcheck // read-only

		return unpack(blob)
	}

	// Waiting for another pull of this layer is no stall: that pull has its own timeout.
	unlock, err := u.cache.lock(ctx, desc.Digest, func() { _, _ = count.Write(nil) })
	if err != nil {
		return err
	}
	defer unlock()

	return u.cache.use(ctx, desc, layer.Compressed, unpack)
}

// blob extracts the content of a layer, and verifies its digest.
func (u *unpacker) blob(content io.Reader, desc v1.Descriptor, count io.Writer) error {
	sum := sha256.New()
	err := u.archive(io.TeeReader(io.LimitReader(content, desc.Size), io.MultiWriter(sum, count)))
	if err != nil {
		return err
	}

	if hex.EncodeToString(sum.Sum(nil)) != desc.Digest.Hex {
		return errors.New("the content does not match its digest")
	}

	return nil
}

// archive extracts a possibly compressed tar archive and reads it to its end.
func (u *unpacker) archive(r io.Reader) error {
	plain, err := compression.DecompressStream(r)
	if err != nil {
		return err
	}
	defer plain.Close() //nolint:errcheck // read-only

	pr, pw := io.Pipe()
	unpacked := make(chan error, 1)

	go func() {
		_, err := archive.UnpackLayer(u.dir, pr, &archive.TarOptions{
			NoLchown:         os.Geteuid() != 0,
			BestEffortXattrs: true,
		})

		_ = pr.CloseWithError(err)
		unpacked <- err
	}()

	// Reading past the end marker makes the decompressor verify its checksum.
	limited := &io.LimitedReader{R: plain, N: u.budget}
	err = u.filter(tar.NewReader(limited), tar.NewWriter(pw))
	if err == nil {
		_, err = io.Copy(io.Discard, limited)
	}
	if limited.N <= 0 {
		err = u.tooLarge
	}

	_ = pw.CloseWithError(err)
	unpackErr := <-unpacked

	if err != nil {
		return err
	}

	return unpackErr
}

// filter copies an archive within the size budget. It drops device nodes, and extended
// attributes that could control overlayfs or a security module.
func (u *unpacker) filter(in *tar.Reader, out *tar.Writer) error {
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Flush()
		}
		if err != nil {
			return err
		}

		if h.Size < 0 || h.Size > u.budget-entryCost {
			return u.tooLarge
		}

		u.budget -= h.Size + entryCost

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

		if _, err := io.Copy(out, in); err != nil {
			return err
		}
	}
}
