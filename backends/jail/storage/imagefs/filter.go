package imagefs

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
)

const (
	// entryCost is charged for each file and directory, so that the size limit also bounds inodes.
	entryCost = 4096

	// maxPath is PATH_MAX of Linux.
	maxPath = 4096

	// maxDepth limits the number of directories above an entry, because the time to create them grows with the square
	// of the depth. The deepest node_modules trees have about 50 levels.
	maxDepth = 128

	// maxAttributes limits the bytes in the extended attributes of one entry. Linux allows 64 KiB for one value.
	maxAttributes = 128 << 10
)

// A filter reads a tar archive, and produces a new tar stream that contains only the acceptable entries.
//
// The filter reads an entry only when the extraction asks for it. All earlier entries are on the disk by then, so the
// filter can resolve the entry's path through any symlinks that they have created.
type filter struct {
	Archive

	in      *tar.Reader
	out     *tar.Writer  // writes to pending
	pending bytes.Buffer // what Read returns next
	chunk   []byte
	meter   *Meter
	spent   int64 // bytes of disk space

	// Consecutive entries usually have the same parent directory, which is then resolved only once.
	parent         string
	resolvedParent string
}

func newFilter(plain io.Reader, a Archive, meter *Meter) *filter {
	f := &filter{Archive: a, in: tar.NewReader(plain), chunk: make([]byte, 32<<10), meter: meter}
	f.out = tar.NewWriter(&f.pending)

	return f
}

func (f *filter) Read(p []byte) (int, error) {
	for f.pending.Len() == 0 {
		if err := f.advance(); err != nil {
			return 0, err
		}
	}

	return f.pending.Read(p)
}

// advance writes the next piece of output to the pending buffer: some content of the current entry, the entry's
// padding, or the header of the next entry.
func (f *filter) advance() error {
	n, err := f.in.Read(f.chunk)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if n > 0 || err == nil {
		f.meter.written.Add(int64(n))

		_, err := f.out.Write(f.chunk[:n])
		return err
	}

	if err := f.out.Flush(); err != nil || f.pending.Len() > 0 {
		return err
	}

	return f.nextEntry()
}

func (f *filter) nextEntry() error {
	for {
		h, err := f.in.Next()
		if err != nil {
			return err
		}

		f.meter.entries.Add(1)

		if err := f.spend(h.Size, 1); err != nil {
			return err
		}

		switch h.Typeflag {
		case tar.TypeGNUSparse:
			h.Typeflag = tar.TypeReg
		case tar.TypeReg, tar.TypeDir, tar.TypeLink, tar.TypeSymlink, tar.TypeFifo:
		default:
			continue
		}

		if err := f.writeHeader(h); err != nil {
			return fmt.Errorf("entry %.100q: %w", h.Name, err)
		}

		return nil
	}
}

func (f *filter) writeHeader(h *tar.Header) error {
	if max(len(h.Name), len(h.Linkname)) > maxPath {
		return fmt.Errorf("the path or the link target is longer than %d bytes", maxPath)
	}

	attributes, size := harmlessAttributes(h.PAXRecords)
	if size > maxAttributes {
		return fmt.Errorf("the extended attributes are larger than %d KiB", maxAttributes>>10)
	}

	if err := f.spend(int64(size), 0); err != nil {
		return err
	}

	name, err := f.resolve(h.Name)
	if err != nil {
		return err
	}

	return f.out.WriteHeader(&tar.Header{
		Typeflag:   h.Typeflag,
		Name:       name,
		Linkname:   h.Linkname,
		Size:       h.Size,
		Mode:       h.Mode,
		Uid:        h.Uid,
		Gid:        h.Gid,
		ModTime:    h.ModTime,
		PAXRecords: attributes,
	})
}

// harmlessAttributes returns the PAX records for file capabilities and ordinary user attributes, and their size.
func harmlessAttributes(records map[string]string) (kept map[string]string, size int) {
	const prefix = "SCHILY.xattr."

	kept = map[string]string{}

	for key, value := range records {
		isOrdinary := strings.HasPrefix(key, prefix+"user.") && !strings.HasPrefix(key, prefix+"user.overlay.")

		if isOrdinary || key == prefix+"security.capability" {
			kept[key] = value
			size += len(key) + len(value)
		}
	}

	return kept, size
}

// resolve returns the name of an entry with the symlinks in its parent directories resolved.
func (f *filter) resolve(name string) (string, error) {
	name = path.Clean(strings.TrimLeft(name, "/"))
	if !filepath.IsLocal(name) {
		return "", errors.New("the path leads out of the archive")
	}

	if parent := path.Dir(name); parent != f.parent {
		resolved, err := f.resolveDirectory(parent)
		if err != nil {
			return "", err
		}

		f.parent = parent
		f.resolvedParent = resolved
	}

	return path.Join(f.resolvedParent, path.Base(name)), nil
}

// resolveDirectory resolves the symlinks in dir, and returns the result relative to the destination. It also counts the
// missing directories, which the extraction will create, against the size limit.
func (f *filter) resolveDirectory(dir string) (string, error) {
	resolved, err := securejoin.SecureJoin(f.Dir, dir)
	if err != nil {
		return "", err
	}

	relative, err := filepath.Rel(f.Dir, resolved)
	if err != nil {
		return "", err
	}

	if strings.Count(relative, "/") >= maxDepth {
		return "", fmt.Errorf("the path has more than %d directories", maxDepth)
	}

	for existing := relative; ; existing = path.Dir(existing) {
		info, err := os.Lstat(f.Dir + "/" + existing)

		switch {
		case errors.Is(err, fs.ErrNotExist) && existing != ".":
			err = f.spend(0, 1)
		case err == nil && !info.IsDir(): // go-archive would open the file, and hang on a FIFO
			err = fmt.Errorf("%.100q is not a directory", existing)
		case err == nil:
			return relative, nil
		}

		if err != nil {
			return "", err
		}
	}
}

// spend counts the given bytes and inodes against MaxSize. It returns ErrTooLarge if they do not fit.
func (f *filter) spend(size, inodes int64) error {
	left := f.MaxSize - f.spent - inodes*entryCost
	if size < 0 || size > left {
		return ErrTooLarge
	}

	size += inodes * entryCost
	f.spent += size

	if f.meter.OnSpend != nil {
		f.meter.OnSpend(size)
	}

	return nil
}
