package volumefs

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/host"
)

// spaceCheckInterval is the number of bytes between two checks of the free space.
const spaceCheckInterval = 64 << 20

// ReceiveOptions configure [Receive]: the directory to fill, the space that it may use, and a callback for when the
// copy has caught up.
type ReceiveOptions struct {
	// Dir is an empty private directory, which the caller removes after an error.
	Dir string

	// Free returns the number of bytes that may still be written.
	Free func() (int64, error)

	// CaughtUp is called when the data received so far is on the disk, and further rounds would not reduce the
	// remaining work. It may be called more than once.
	CaughtUp func()
}

// Receive reads the stream from [Send], and applies it to a directory until that directory is an exact copy. It does
// not sync the last round to the disk. Like Import, it writes nothing outside the directory and nothing through a
// symlink. It may return ErrBadArchive and storage.ErrNoSpace.
func Receive(ctx context.Context, from io.Reader, reception ReceiveOptions) error {
	r := &receiver{
		ReceiveOptions: reception,
		archive:        tar.NewReader(from),
		buffer:         make([]byte, blockSize),
		directories:    map[string]bool{".": true},
	}

	err := errors.Join(r.run(ctx), r.closeFile())
	if host.IsNoSpace(err) {
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}

	return err
}

type receiver struct {
	ReceiveOptions

	archive   *tar.Reader
	buffer    []byte
	allowance int64 // bytes until the next check of the space
	entries   int
	memory    int // bytes of memory charged for directories

	// directories contains every directory that exists in the copy. Only these can be parents, so no path leads through
	// a symlink.
	directories map[string]bool

	file     *os.File // see opOpen
	fileName string
}

func (r *receiver) run(ctx context.Context) error {
	for ctx.Err() == nil {
		header, err := r.archive.Next()
		if errors.Is(err, tar.ErrHeader) {
			return badArchive(err)
		}

		if err != nil {
			return errBroken(err)
		}

		switch header.Typeflag {
		case opAlive:
		case opEnd:
			return nil
		case opError:
			return fmt.Errorf("the sender has failed: %.500s", document.Printable(header.Linkname))
		case opRound, opCaughtUp:
			err = r.endRound(header.Typeflag == opCaughtUp)
		case opFill, opOverwrite:
			err = r.writeBlock(header)
		default:
			err = r.changeEntry(header)
		}

		if err != nil {
			return err
		}
	}

	return ctx.Err()
}

func errBroken(cause error) error {
	return fmt.Errorf("the transfer has broken off: %w", cause)
}

// endRound syncs the files received so far to the disk, and calls the CaughtUp callback if caughtUp
// is set. Syncing early shortens the final part of a transfer, during which the volume's jails are
// stopped.
func (r *receiver) endRound(caughtUp bool) error {
	if err := syncFileSystem(r.Dir); err != nil {
		return err
	}

	if caughtUp {
		r.CaughtUp()
	}

	return nil
}

func (r *receiver) charge(bytes int64) error {
	if r.allowance < bytes {
		free, err := r.Free()
		if err != nil {
			return err
		}

		if free < bytes {
			return fmt.Errorf("%w: the volume does not fit, because %d MiB must stay free",
				storage.ErrNoSpace, storage.MinFreeSpace>>20)
		}

		r.allowance = min(free, spaceCheckInterval)
	}

	r.allowance -= bytes

	return nil
}

func positionOf(header *tar.Header) (int64, error) {
	position, err := strconv.ParseInt(header.PAXRecords[paxPosition], 10, 64)
	if err != nil || position < 0 {
		return 0, badArchive(errors.New("a file position in the stream is invalid"))
	}

	return position, nil
}

func (r *receiver) writeBlock(header *tar.Header) error {
	offset, err := positionOf(header)
	if err != nil {
		return err
	}

	if r.file == nil || header.Size > blockSize {
		return badArchive(errors.New("a block is too large, or belongs to no file"))
	}

	block := r.buffer[:header.Size]
	if _, err := io.ReadFull(r.archive, block); err != nil {
		return errBroken(err)
	}

	if header.Typeflag == opFill {
		return writeSparse(r.file, block, offset, r.charge)
	}

	// A small write may allocate a whole block of the file system.
	if err := r.charge(max(header.Size, holeSize)); err != nil {
		return err
	}

	_, err = r.file.WriteAt(block, offset)

	return err
}

func (r *receiver) closeFile() error {
	file := r.file
	r.file = nil
	r.fileName = ""

	if file == nil {
		return nil
	}

	return file.Close()
}

func (r *receiver) changeEntry(header *tar.Header) error {
	name, err := localName(header.Name)
	if err != nil {
		return err
	}

	wasOpen := name == r.fileName

	if err := r.closeFile(); err != nil {
		return err
	}

	isTop := name == "." && header.Typeflag != opAttributes
	if isTop || !r.directories[path.Dir(name)] {
		return badArchive(fmt.Errorf("entry %.200q is not in a directory of the volume", name))
	}

	switch header.Typeflag {
	case opRemove:
		return r.remove(name)
	case opOpen:
		return r.openFile(name, header)
	case opAttributes:
		if !wasOpen && !r.directories[name] {
			return badArchive(fmt.Errorf("entry %.200q is neither the open file nor a directory", name))
		}

		return r.setAttributes(name, header)
	default:
		return r.create(name, header)
	}
}

func (r *receiver) path(name string) string { return filepath.Join(r.Dir, name) }

func (r *receiver) setAttributes(name string, header *tar.Header) error {
	keepPortableXattrs(header)

	if err := r.charge(int64(recordsSize(header))); err != nil {
		return err
	}

	return setAttributes(r.path(name), header)
}

func (r *receiver) remove(name string) error {
	r.entries--

	if !r.directories[name] {
		return describe("remove", name, unix.Unlink(r.path(name)))
	}

	delete(r.directories, name)
	r.memory -= len(name) + directoryOverhead

	return describe("remove", name, unix.Rmdir(r.path(name)))
}

func describe(action, name string, err error) error {
	if err == nil {
		return nil
	}

	return fmt.Errorf("%s %.200q: %w", action, name, err)
}

// directoryOverhead is the estimated number of bytes of memory that Receive needs to keep track of
// one directory, not counting its name.
const directoryOverhead = 64

// admit checks the limits on files, memory and disk space before an entry is created.
func (r *receiver) admit() error {
	r.entries++
	if r.entries > 2*maxItems || r.memory > maxDirectoryMemory {
		return badArchive(errors.New("the stream has too many files"))
	}

	return r.charge(entryCost)
}

func (r *receiver) create(name string, header *tar.Header) error {
	if err := r.admit(); err != nil {
		return err
	}

	var err error

	switch header.Typeflag {
	case tar.TypeDir:
		return r.makeDirectory(name)
	case tar.TypeLink:
		return hardLink(r.Dir, header.Linkname, name)
	case tar.TypeSymlink:
		err = unix.Symlink(header.Linkname, r.path(name))
	case tar.TypeFifo:
		err = makeFIFO(r.path(name))
	default:
		return badArchive(errors.New("the stream has a device node or an unknown operation"))
	}

	if err != nil {
		return describe("create", name, err)
	}

	return r.setAttributes(name, header)
}

func (r *receiver) makeDirectory(name string) error {
	if err := unix.Mkdir(r.path(name), 0o700); err != nil {
		return describe("create", name, err)
	}

	r.directories[strings.Clone(name)] = true // name would keep the whole header in memory
	r.memory += len(name) + directoryOverhead

	return nil
}

func (r *receiver) openFile(name string, header *tar.Header) error {
	size, err := positionOf(header)
	if err != nil {
		return err
	}

	info, err := os.Lstat(r.path(name))

	switch {
	case host.IsMissing(err):
		err = r.admit()
	case err == nil && !info.Mode().IsRegular():
		err = badArchive(fmt.Errorf("entry %.200q is not a regular file", name))
	}

	if err != nil {
		return err
	}

	r.file, err = os.OpenFile(r.path(name), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	r.fileName = name

	return r.file.Truncate(size)
}
