package volumefs

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/go-archive/compression"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/host"
)

// ErrBadArchive is wrapped by the error for an archive that is damaged, incomplete or unsafe.
var ErrBadArchive = errors.New("invalid archive")

const (
	// endMarkerSize is the size of the two empty blocks at the end of a tar archive.
	endMarkerSize = 1024

	// maxPadding limits the number of zero bytes that may follow the end marker.
	maxPadding = 16 << 20

	// holeSize is the size of the blocks of zeros that become holes.
	holeSize = 4096

	// maxSparseness limits the holes in an archive to this multiple of the budget. Holes need no disk space, but
	// reading them takes time.
	maxSparseness = 64

	// maxDirectoryMemory limits the memory, in bytes, for the directory headers, which are kept until the import ends.
	maxDirectoryMemory = 256 << 20
	// directoryMemory is the memory that is charged for each directory, in addition to its name and its PAX records.
	directoryMemory = 256
)

// Import extracts a tar archive, which may be compressed, to an empty private directory. It writes nothing outside the
// directory, and nothing through a symlink. Blocks of zeros become holes. After an error, the caller must remove the
// directory.
//
// It returns storage.ErrNoSpace if the content needs more than budget bytes.
func Import(ctx context.Context, from io.Reader, dir string, budget int64) error {
	plain, err := compression.DecompressStream(from)
	if err != nil {
		return badArchive(err)
	}
	defer plain.Close() //nolint:errcheck // read-only

	i := &importer{
		dir:         dir,
		input:       &meter{Reader: plain},
		budget:      budget,
		directories: map[string]*tar.Header{".": nil},
		buffer:      make([]byte, 256*holeSize),
	}

	err = i.extract(ctx)
	if host.IsNoSpace(err) {
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}

	if err != nil {
		return err
	}

	return i.finishDirectories()
}

func badArchive(cause error) error { return fmt.Errorf("%w: %w", ErrBadArchive, cause) }

// A meter counts the bytes that have been read.
type meter struct {
	io.Reader

	total int64
	zeros int64 // consecutive zero bytes at the end of what was read
}

func (m *meter) Read(p []byte) (int, error) {
	length, err := m.Reader.Read(p)

	data := len(bytes.TrimRight(p[:length], "\x00"))
	if data > 0 {
		m.zeros = 0
	}

	m.zeros += int64(length - data)
	m.total += int64(length)

	return length, err
}

type importer struct {
	dir    string
	input  *meter
	buffer []byte

	budget int64
	used   int64
	length int64 // total size of all files, including holes
	memory int   // bytes of memory charged for directories

	// directories contains every directory that this import has created, with its header, or nil if the archive has no
	// entry for it. Only these directories can be parents, and nothing is ever replaced, so no path leads through a
	// symlink.
	directories map[string]*tar.Header
}

func (i *importer) extract(ctx context.Context) error {
	archive := tar.NewReader(i.input)

	for ctx.Err() == nil {
		before := i.input.total

		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return i.checkEnd(i.input.total - before)
		}

		if err != nil {
			return badArchive(err)
		}

		if header.Typeflag == tar.TypeXGlobalHeader {
			continue
		}

		if err := i.add(ctx, header, archive); err != nil {
			return fmt.Errorf("%w (entry %.200q)", err, header.Name)
		}
	}

	return ctx.Err()
}

// checkEnd detects a truncated tar archive, which archive/tar accepts if the cut falls between two
// entries. It verifies that the archive ends with an end marker, followed only by zeros. length is
// the number of bytes that were read after the last entry.
func (i *importer) checkEnd(length int64) error {
	if min(length, i.input.zeros) < endMarkerSize {
		return badArchive(errors.New("it is incomplete"))
	}

	// Reading to the end makes the decompressor verify its checksum.
	padding, err := io.CopyN(io.Discard, i.input, maxPadding)

	// If data follows, the supposed end marker may be a header that damage has overwritten with zeros.
	if err == nil || i.input.zeros < padding {
		err = errors.New("other data follows the archive's end marker")
	}

	if !errors.Is(err, io.EOF) {
		return badArchive(err)
	}

	return nil
}

func (i *importer) charge(bytes int64) error {
	i.used += bytes
	if i.used > i.budget {
		return i.tooLarge()
	}

	return nil
}

func (i *importer) tooLarge() error {
	return fmt.Errorf("%w: the content needs more than the %d MiB that are available",
		storage.ErrNoSpace, max(0, i.budget)>>20)
}

// localName cleans the name of an entry, and rejects a name that points outside the volume.
func localName(name string) (string, error) {
	if !filepath.IsLocal(name) {
		return "", badArchive(errors.New("an entry's name leads out of the volume"))
	}

	return path.Clean(name), nil
}

func (i *importer) add(ctx context.Context, header *tar.Header, content io.Reader) error {
	name, err := localName(header.Name)
	if err != nil {
		return err
	}

	keepPortableXattrs(header)

	if err := i.charge(int64(entryCost + recordsSize(header))); err != nil {
		return err
	}

	if header.Typeflag == tar.TypeDir {
		return i.addDirectory(name, header)
	}

	if err := i.makeDirectory(path.Dir(name)); err != nil {
		return err
	}

	file := filepath.Join(i.dir, name)

	switch header.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		err = i.writeFile(ctx, file, header.Size, content)
	case tar.TypeSymlink:
		err = os.Symlink(header.Linkname, file)
	case tar.TypeFifo:
		err = makeFIFO(file)
	case tar.TypeLink:
		return hardLink(i.dir, header.Linkname, name)
	default:
		return badArchive(errors.New("the archive has a device node or an unknown type of entry"))
	}

	if errors.Is(err, fs.ErrExist) {
		return badArchive(errors.New("an entry's name occurs twice"))
	}

	if err != nil {
		return err
	}

	return setAttributes(file, header)
}

// keepPortableXattrs removes all PAX records from a header, except for the extended attributes that are meaningful on
// another host: ACLs, file capabilities and user attributes.
func keepPortableXattrs(header *tar.Header) {
	maps.DeleteFunc(header.PAXRecords, func(key, _ string) bool {
		xattr, isXattr := strings.CutPrefix(key, paxXattr)
		return !isXattr || !isPortable(xattr)
	})
}

func recordsSize(header *tar.Header) (size int) {
	for key, value := range header.PAXRecords {
		size += len(key) + len(value)
	}

	return size
}

// addDirectory creates a directory, and saves its header for finishDirectories. The attributes cannot be set yet,
// because new files would change the directory's modification time and inherit its ACL.
func (i *importer) addDirectory(name string, header *tar.Header) error {
	if err := i.makeDirectory(name); err != nil {
		return err
	}

	// Clone the strings. They point into one buffer with all records of the header, and would keep it in memory.
	records := map[string]string{}
	for key, value := range header.PAXRecords {
		records[strings.Clone(key)] = strings.Clone(value)
	}

	i.directories[strings.Clone(name)] = &tar.Header{
		Typeflag:   tar.TypeDir,
		Mode:       header.Mode,
		Uid:        header.Uid,
		Gid:        header.Gid,
		ModTime:    header.ModTime,
		PAXRecords: records,
	}

	return i.remember(recordsSize(header))
}

func (i *importer) remember(bytes int) error {
	i.memory += bytes
	if i.memory > maxDirectoryMemory {
		return badArchive(errors.New("the archive has too many directories"))
	}

	return nil
}

// makeDirectory creates a directory and its parents, unless this import has already created them.
func (i *importer) makeDirectory(name string) error {
	const maxPath = 4096

	if _, exists := i.directories[name]; exists {
		return nil
	}

	if len(name) > maxPath {
		return badArchive(errors.New("an entry's name is too long"))
	}

	if err := i.makeDirectory(path.Dir(name)); err != nil {
		return err
	}

	if err := errors.Join(i.charge(entryCost), i.remember(directoryMemory+len(name))); err != nil {
		return err
	}

	dir := filepath.Join(i.dir, name)

	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return badArchive(errors.New("an entry's name leads through a symlink or a file"))
	}

	if err != nil {
		return err
	}

	i.directories[strings.Clone(name)] = nil

	return os.Chmod(dir, 0o755)
}

func hardLink(dir, target, name string) error {
	target, err := localName(target)
	if err != nil {
		return err
	}

	// Unlike link(2) on FreeBSD, this never follows a symlink.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // only a handle

	err = root.Link(target, name)
	if err != nil && !host.IsNoSpace(err) {
		return badArchive(err)
	}

	return err
}

func (i *importer) writeFile(ctx context.Context, name string, size int64, content io.Reader) error {
	if (size-freeHoles)/maxSparseness > i.budget-i.length/maxSparseness {
		return i.tooLarge()
	}

	i.length += size

	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	for offset := int64(0); offset < size && err == nil; offset += int64(len(i.buffer)) {
		chunk := i.buffer[:min(size-offset, int64(len(i.buffer)))]

		if _, err := io.ReadFull(content, chunk); err != nil {
			return errors.Join(badArchive(err), file.Close())
		}

		err = errors.Join(ctx.Err(), writeSparse(file, chunk, offset, i.charge))
	}

	if err == nil {
		err = file.Truncate(size)
	}

	return errors.Join(err, file.Close())
}

// writeSparse writes data at an offset, but skips the blocks that contain only zeros.
func writeSparse(file *os.File, data []byte, offset int64, charge func(bytes int64) error) error {
	var zeros [holeSize]byte

	for start := 0; start < len(data); {
		end := start
		for block := range slices.Chunk(data[start:], holeSize) {
			if bytes.Equal(block, zeros[:len(block)]) {
				break
			}

			end += len(block)
		}

		if err := charge(int64(end - start)); err != nil {
			return err
		}

		if _, err := file.WriteAt(data[start:end], offset+int64(start)); err != nil {
			return err
		}

		start = end + holeSize
	}

	return nil
}

// finishDirectories sets the attributes of children before those of their parents.
func (i *importer) finishDirectories() error {
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(i.directories))) {
		header := i.directories[name]
		if header == nil {
			continue
		}

		if err := setAttributes(filepath.Join(i.dir, name), header); err != nil {
			return err
		}
	}

	return nil
}

func setAttributes(file string, header *tar.Header) error {
	// Change the owner first, because chown clears the setuid bit and the capabilities.
	if err := os.Lchown(file, header.Uid, header.Gid); err != nil {
		return err
	}

	if header.Typeflag == tar.TypeSymlink {
		return setTime(file, header.ModTime) // the calls below would follow the symlink
	}

	for key, value := range header.PAXRecords {
		name := unescapeXattr(strings.TrimPrefix(key, paxXattr))
		if err := setXattr(file, name, []byte(value)); err != nil {
			return fmt.Errorf("set the extended attribute %.100q: %w", name, err)
		}
	}

	if err := os.Chmod(file, header.FileInfo().Mode()); err != nil {
		return err
	}

	return setTime(file, header.ModTime)
}

// setTime sets the access and modification times of a file, without following a symlink. Unlike os.Chtimes, it also
// accepts years after 2262.
func setTime(file string, modified time.Time) error {
	at, err := unix.TimeToTimespec(modified)
	if err != nil {
		return err
	}

	return unix.UtimesNanoAt(unix.AT_FDCWD, file, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
}
