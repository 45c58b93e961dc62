package volumefs

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// Rewind makes a directory equal to a model directory, the from argument, which is typically a ZFS snapshot of the
// first. It writes only the blocks that differ. It restores owners, modes, times, hard links, extended attributes, ACLs
// and flags, but creates no sockets.
//
// Nothing else may change either directory meanwhile. If Rewind is interrupted, the caller must repeat it. It does not
// sync the files to the disk.
func Rewind(ctx context.Context, dir, from string) error {
	have, want, err := lookUpBoth(dir, from)
	if err != nil {
		return err
	}

	// Delete first, because the update may need the freed space.
	if err := newRewinder(have).prune(ctx, have, want); err != nil {
		return err
	}

	return newRewinder(have).update(ctx, have, want)
}

// RewindCost estimates the bytes that Rewind would write.
func RewindCost(ctx context.Context, dir, from string) (int64, error) {
	have, want, err := lookUpBoth(dir, from)
	if err != nil {
		return 0, err
	}

	r := newRewinder(have)
	err = r.measure(ctx, have, want)

	return r.cost, err
}

// ChangedSince reports whether the content of dir differs from a ZFS snapshot of dir. It ignores access times.
func ChangedSince(ctx context.Context, dir, snapshot string) (bool, error) {
	have, want, err := lookUpBoth(dir, snapshot)
	if err != nil {
		return false, err
	}

	err = eachPair(ctx, have, want, checkUnchanged)
	if errors.Is(err, errChanged) {
		return true, nil
	}

	return false, err
}

func checkUnchanged(ctx context.Context, have, want dirEntry) error {
	switch {
	case have.mode() != want.mode(), have.st.Uid != want.st.Uid, have.st.Gid != want.st.Gid:
		return errChanged
	case have.kind() == unix.S_IFDIR:
		return eachPair(ctx, have, want, checkUnchanged)
	case stampOf(&have.st) != stampOf(&want.st):
		return errChanged
	default:
		return nil
	}
}

func lookUpBoth(dir, from string) (have, want dirEntry, err error) {
	// The trailing "/." makes the lookup fail for anything but a directory.
	have, haveErr := lookUp(unix.AT_FDCWD, dir+"/.")
	want, wantErr := lookUp(unix.AT_FDCWD, from+"/.")

	return have, want, errors.Join(haveErr, wantErr)
}

// isUntouched reports whether the metadata proves that a file has not changed since the snapshot. A change time without
// nanoseconds is too coarse to prove that.
func isUntouched(have, want dirEntry) bool {
	return stampOf(&have.st) == stampOf(&want.st) && have.st.Mtim == want.st.Mtim && want.st.Ctim.Nsec != 0
}

// A rewinder holds the state of [Rewind], which makes one directory tree equal to another. In its
// methods, have is a file in the tree that is being changed, and want is the file that it should
// equal.
type rewinder struct {
	top  dirEntry
	path []string // of the directory that is being updated

	models  map[uint64]uint64   // for files with hard links: the inode in have to its inode in want
	copies  map[uint64]uint64   // the reverse of models
	first   map[uint64][]string // the inode in want to the first path of its copy
	buffers [2][]byte
	cost    int64
}

func newRewinder(top dirEntry) *rewinder {
	const bufferSize = 1 << 20

	return &rewinder{
		top:     top,
		models:  map[uint64]uint64{},
		copies:  map[uint64]uint64{},
		first:   map[uint64][]string{},
		buffers: [2][]byte{make([]byte, bufferSize), make([]byte, bufferSize)},
	}
}

// reuses reports whether the existing file have can be edited in place to match want, instead of
// being deleted and created again. It returns false if keeping the file would result in different
// hard links than the wanted tree has.
func (r *rewinder) reuses(have, want dirEntry) bool {
	canChange := have.kind() == unix.S_IFREG && want.kind() == unix.S_IFREG
	if !canChange && !isUntouched(have, want) {
		return false
	}

	if model, isPaired := r.models[have.st.Ino]; isPaired {
		return model == want.st.Ino
	}

	if _, isPaired := r.copies[want.st.Ino]; isPaired {
		return false
	}

	if have.st.Nlink > 1 || want.st.Nlink > 1 {
		r.models[have.st.Ino] = want.st.Ino
		r.copies[want.st.Ino] = have.st.Ino
	}

	return true
}

// prune is the first half of making the tree have equal to want. It deletes the files that cannot
// be updated in place, truncates the files that are too long, and clears flags such as immutable
// from the directories.
func (r *rewinder) prune(ctx context.Context, have, want dirEntry) error {
	switch {
	case have.kind() == unix.S_IFDIR && want.kind() == unix.S_IFDIR:
		if err := have.unlock(); err != nil {
			return err
		}

		return eachPair(ctx, have, want, r.prune)

	case !r.reuses(have, want):
		return have.removeAll(ctx)

	case have.st.Size > want.st.Size:
		file, err := openResized(have, want.st.Size)
		if err != nil {
			return err
		}

		return file.Close()

	default:
		return nil
	}
}

// update creates or rewrites the file or directory have, so that its content and attributes match
// want. prune must have removed the unwanted files first.
func (r *rewinder) update(ctx context.Context, have, want dirEntry) (err error) {
	first, isLink := r.first[want.st.Ino]
	if want.kind() != unix.S_IFDIR && want.st.Nlink > 1 && !isLink {
		r.first[want.st.Ino] = append(slices.Clone(r.path), have.name)
	}

	switch {
	case want.kind() == 0:
		return have.wrap("restore", errChanged)
	case want.kind() == unix.S_IFSOCK:
		return nil
	case want.kind() == unix.S_IFDIR:
		err = r.updateDirectory(ctx, have, want)
	case isLink:
		err = link(ctx, r.top, first, have)
	case isUntouched(have, want):
	case want.kind() == unix.S_IFREG:
		err = r.updateFile(ctx, have, want)
	case have.kind() == 0:
		err = have.wrap("create", createSpecial(have, want))
	}

	if err != nil {
		return err
	}

	have, err = lookUp(have.parent, have.name)
	if err != nil {
		return err
	}

	// With the ZFS property xattr=dir, changing an extended attribute does not update the file's times. So compare the
	// attributes even for an untouched file.
	if isUntouched(have, want) {
		return have.takeXattrs(want)
	}

	if err := have.unlock(); err != nil {
		return err
	}

	return have.takeAttributes(want)
}

func (r *rewinder) updateDirectory(ctx context.Context, have, want dirEntry) (err error) {
	if have.kind() == 0 {
		if err := unix.Mkdirat(have.parent, have.name, 0o700); err != nil {
			return have.wrap("mkdir", err)
		}

		have, err = lookUp(have.parent, have.name)
		if err != nil {
			return err
		}
	}

	if !have.isTop() {
		r.path = append(r.path, have.name)
		defer func() { r.path = r.path[:len(r.path)-1] }()
	}

	return eachPair(ctx, have, want, r.update)
}

// link creates a hard link at to, replacing whatever is there. The file to link to is found by
// following the components of path, starting in the directory from.
func link(ctx context.Context, from dirEntry, path []string, to dirEntry) error {
	if len(path) > 0 {
		dir, err := from.open()
		if err != nil {
			return err
		}
		defer dir.Close() //nolint:errcheck // read-only

		next, err := lookUp(int(dir.Fd()), path[0])
		if err != nil {
			return err
		}

		return link(ctx, next, path[1:], to)
	}

	if from.st.Ino == to.st.Ino {
		return nil
	}

	if err := errors.Join(to.removeAll(ctx), from.unlock()); err != nil {
		return err
	}

	return to.wrap("link", unix.Linkat(from.parent, from.name, to.parent, to.name, 0))
}

func createSpecial(missing, want dirEntry) error {
	if want.kind() != unix.S_IFLNK {
		return missing.makeNode(want)
	}

	target, err := readSymlink(want.parent, want.name)
	if err != nil {
		return err
	}

	return unix.Symlinkat(target, missing.parent, missing.name)
}

// openResized opens or creates a regular file for writing, and sets its size.
func openResized(e dirEntry, size int64) (*os.File, error) {
	if err := e.unlock(); err != nil {
		return nil, err
	}

	fd, err := unix.Openat(e.parent, e.name, unix.O_RDWR|unix.O_CREAT|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, e.wrap("open", err)
	}

	file := os.NewFile(uintptr(fd), e.name)
	if err := file.Truncate(size); err != nil {
		return nil, errors.Join(err, file.Close())
	}

	return file, nil
}

func (r *rewinder) updateFile(ctx context.Context, have, want dirEntry) error {
	file, err := openResized(have, want.st.Size)
	if err != nil {
		return err
	}

	return errors.Join(r.eachDifference(ctx, file, want, file.WriteAt), file.Close())
}

// eachDifference compares file with want block by block, and calls write with each block of want
// that differs.
func (r *rewinder) eachDifference(
	ctx context.Context, file *os.File, want dirEntry, write func(block []byte, offset int64) (int, error),
) error {
	model, err := want.open()
	if err != nil {
		return err
	}
	defer model.Close() //nolint:errcheck // read-only

	size := want.st.Size

	for offset := int64(0); offset < size; {
		length := min(size-offset, int64(len(r.buffers[0])))
		present := r.buffers[0][:length]
		wanted := r.buffers[1][:length]

		_, err := model.ReadAt(wanted, offset)
		if err := errors.Join(err, readPadded(file, present, offset), ctx.Err()); err != nil {
			return err
		}

		for block := range slices.Chunk(wanted, max(holeSize, int(want.st.Blksize))) {
			if !bytes.HasPrefix(present, block) {
				if _, err := write(block, offset); err != nil {
					return err
				}
			}

			present = present[len(block):]
			offset += int64(len(block))
		}

		// Skip the holes that both files share. ZFS has to commit a changed file to find its holes, so seek in file
		// only if the model has a hole here.
		if next := seekData(model, offset, size); next > offset {
			offset = min(next, seekData(file, offset, size))
		}
	}

	return nil
}

// readPadded fills buffer from a file, and pads it with zeros beyond the end of the file.
func readPadded(file *os.File, buffer []byte, offset int64) error {
	n, err := file.ReadAt(buffer, offset)
	if errors.Is(err, io.EOF) {
		clear(buffer[n:])
		return nil
	}

	return err
}

// seekData returns the next offset at which a file may have data, or the given end offset if only a hole follows.
func seekData(file *os.File, offset, end int64) int64 {
	next, err := file.Seek(offset, unix.SEEK_DATA)

	switch {
	case errors.Is(err, unix.ENXIO):
		return end
	case err != nil:
		return offset
	default:
		return next
	}
}

func (r *rewinder) measure(ctx context.Context, have, want dirEntry) error {
	if want.kind() == unix.S_IFDIR {
		return eachPair(ctx, have, want, r.measure)
	}

	_, isCounted := r.first[want.st.Ino]
	if want.st.Nlink > 1 {
		r.first[want.st.Ino] = nil
	}

	isReused := r.reuses(have, want)
	if isCounted || isUntouched(have, want) {
		return nil
	}

	allocated := want.st.Blocks * blockUnit
	if !isReused {
		r.cost += entryCost + allocated
		return nil
	}

	file, err := have.open()
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // read-only

	var differing int64

	err = r.eachDifference(ctx, file, want, func(block []byte, _ int64) (int, error) {
		differing += int64(len(block))
		return len(block), nil
	})

	r.cost += entryCost + min(differing, allocated) // compressed data needs less space

	return err
}
