package volumefs

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// A dirEntry refers to a file by its name and the descriptor of its parent directory, so the length of the full path
// does not matter. The file may not exist.
type dirEntry struct {
	parent int
	name   string
	st     unix.Stat_t
}

func lookUp(parent int, name string) (dirEntry, error) {
	e := dirEntry{parent: parent, name: name}

	err := unix.Fstatat(parent, name, &e.st, unix.AT_SYMLINK_NOFOLLOW)
	if errors.Is(err, unix.ENOENT) && !e.isTop() {
		return e, nil
	}

	return e, e.wrap("stat", err)
}

func (e dirEntry) wrap(op string, err error) error {
	if err == nil {
		return nil
	}

	return &fs.PathError{Op: op, Path: e.name, Err: err}
}

func (e dirEntry) isTop() bool { return e.parent == unix.AT_FDCWD }

func (e dirEntry) mode() uint32 { return uint32(e.st.Mode) } // FreeBSD has 16 bits

// kind returns one of the S_IF constants, or 0 if the file does not exist.
func (e dirEntry) kind() uint32 { return e.mode() & unix.S_IFMT }

func (e dirEntry) open() (*os.File, error) { return open(e.parent, e.name, &e.st) }

// An openDir is an open directory with the sorted names of its entries.
type openDir struct {
	file   *os.File
	device uint64
	names  []string
}

// list opens the directory and reads its names. If the entry is not a directory, the result is empty.
func (e dirEntry) list() (openDir, error) {
	if e.kind() != unix.S_IFDIR {
		return openDir{}, nil
	}

	file, err := e.open()
	if err != nil {
		return openDir{}, err
	}

	names, err := file.Readdirnames(-1)
	if err != nil {
		return openDir{}, errors.Join(err, file.Close())
	}

	// Skip .zfs, which ZFS lists if the property snapdir is set to visible.
	names = slices.DeleteFunc(names, func(name string) bool { return e.isTop() && name == ".zfs" })
	slices.Sort(names)

	return openDir{file: file, device: e.st.Dev, names: names}, nil
}

func (d openDir) close() { _ = d.file.Close() } // read-only, or nil

// child looks up the named file in the directory d. The name must match exactly, even on a
// case-insensitive file system. If there is no such file, the result describes a missing file, and
// the error is nil.
func (d openDir) child(name string) (dirEntry, error) {
	if _, exists := slices.BinarySearch(d.names, name); !exists {
		return dirEntry{parent: int(d.file.Fd()), name: name}, nil
	}

	child, err := lookUp(int(d.file.Fd()), name)
	if child.kind() != 0 && child.st.Dev != d.device {
		return child, errMountPoint(name)
	}

	return child, err
}

// eachPair calls the visit function, in sorted order, for each name that exists in at least one of the two directories.
func eachPair(ctx context.Context, have, want dirEntry, visit func(ctx context.Context, have, want dirEntry) error) error {
	haveDir, haveErr := have.list()
	defer haveDir.close()

	wantDir, wantErr := want.list()
	defer wantDir.close()

	if err := errors.Join(haveErr, wantErr); err != nil {
		return err
	}

	names := slices.Concat(haveDir.names, wantDir.names)
	slices.Sort(names)

	for _, name := range slices.Compact(names) {
		have, haveErr := haveDir.child(name)
		want, wantErr := wantDir.child(name)

		if err := errors.Join(haveErr, wantErr, ctx.Err()); err != nil {
			return err
		}

		if err := visit(ctx, have, want); err != nil {
			return err
		}
	}

	return nil
}

// maxOpenLevels is the number of directory levels that a removal keeps open, which limits its file descriptors.
const maxOpenLevels = 64

// A removal deletes a tree of any depth. It moves each directory at depth maxOpenLevels up to the tree's parent, and
// deletes that directory afterwards.
type removal struct {
	parent  int
	pending []dirEntry
}

func (e dirEntry) removeAll(ctx context.Context) error {
	r := removal{parent: e.parent, pending: []dirEntry{e}}

	for ; len(r.pending) > 0; r.pending = r.pending[1:] {
		if err := r.remove(ctx, r.pending[0], 0); err != nil {
			return err
		}
	}

	return nil
}

func (r *removal) remove(ctx context.Context, e dirEntry, level int) error {
	if err := e.unlock(); err != nil || e.kind() == 0 {
		return err
	}

	if e.kind() != unix.S_IFDIR {
		return e.wrap("remove", unix.Unlinkat(e.parent, e.name, 0))
	}

	if level == maxOpenLevels {
		moved := dirEntry{parent: r.parent, name: ".keel-" + rand.Text(), st: e.st}
		r.pending = append(r.pending, moved)

		return e.wrap("rename", unix.Renameat(e.parent, e.name, moved.parent, moved.name))
	}

	err := eachPair(ctx, e, dirEntry{}, func(ctx context.Context, child, _ dirEntry) error {
		return r.remove(ctx, child, level+1)
	})
	if err != nil {
		return err
	}

	return e.wrap("remove", unix.Unlinkat(e.parent, e.name, unix.AT_REMOVEDIR))
}

// takeAttributes copies the owner, extended attributes, permissions, times and flags of the given entry to this entry.
// The caller must first call unlock, to clear flags such as immutable.
func (e dirEntry) takeAttributes(from dirEntry) error {
	// Change the owner first, because chown clears the setuid bit.
	err := unix.Fchownat(e.parent, e.name, int(from.st.Uid), int(from.st.Gid), unix.AT_SYMLINK_NOFOLLOW)
	if err != nil {
		return e.wrap("chown", err)
	}

	if err := e.takeXattrs(from); err != nil {
		return err
	}

	if err := e.takePermissions(from); err != nil {
		return e.wrap("chmod", err)
	}

	times := []unix.Timespec{from.st.Atim, from.st.Mtim}
	if err := unix.UtimesNanoAt(e.parent, e.name, times, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return e.wrap("set the times of", err)
	}

	return e.takeFlags(from)
}

func (e dirEntry) takePermissions(from dirEntry) error {
	mode := from.mode() &^ unix.S_IFMT

	switch e.kind() {
	case unix.S_IFLNK:
		return nil
	case unix.S_IFREG, unix.S_IFDIR:
		return e.openWith(from, func(target, source *os.File) error { return setModeAndACL(target, source, mode) })
	default:
		return unix.Fchmodat(e.parent, e.name, mode, 0)
	}
}

// takeXattrs makes the extended attributes of this entry equal to those of the given entry. It writes only the
// attributes that differ.
func (e dirEntry) takeXattrs(from dirEntry) error {
	if e.kind() != unix.S_IFREG && e.kind() != unix.S_IFDIR {
		return nil
	}

	return e.wrap("set the extended attributes of", e.openWith(from, replaceXattrs))
}

func (e dirEntry) openWith(from dirEntry, use func(target, source *os.File) error) error {
	source, err := from.open()
	if err != nil {
		return err
	}
	defer source.Close() //nolint:errcheck // read-only

	target, err := e.open()
	if err != nil {
		return err
	}
	defer target.Close() //nolint:errcheck // read-only

	return use(target, source)
}

func replaceXattrs(target, source *os.File) error {
	have, haveErr := listAllXattrs(target)
	want, wantErr := listAllXattrs(source)

	if err := errors.Join(haveErr, wantErr); err != nil {
		return err
	}

	for _, name := range have {
		if slices.Contains(want, name) {
			continue
		}

		if err := unix.Fremovexattr(int(target.Fd()), name); err != nil {
			return err
		}
	}

	for _, name := range want {
		value, err := getFileXattr(source, name)
		if err != nil {
			return err
		}

		if present, err := getFileXattr(target, name); err == nil && bytes.Equal(present, value) {
			continue
		}

		if err := unix.Fsetxattr(int(target.Fd()), name, value, 0); err != nil {
			return err
		}
	}

	return nil
}
