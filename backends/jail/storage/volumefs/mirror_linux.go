package volumefs

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/wait"
)

const (
	// maxStamps limits the memory of a Mirror to about 300 MB. Files beyond this limit are copied again in each round.
	maxStamps = 2_000_000
)

// A Pair names a source directory, and the destination to which a [Mirror] copies it.
type Pair struct {
	From string
	To   string // must be private; all destinations of a Mirror must be on one file system
}

// A Mirror copies directories in rounds. Each round copies only the files that have changed since the
// previous one, with reflinks if the file system has them. It keeps owners, modes, times, hard links,
// extended attributes and holes, and follows no symlink. It is not safe for concurrent use.
type Mirror struct {
	trees   []Pair
	minFree int64

	reflinks      bool
	tracksChanges bool             // see tracksChanges
	stamps        map[string]stamp // the stamp of each original, by the path of its copy

	progress        // of the last round
	allowance int64 // the bytes of large files that a live round may copy a second time
}

// NewMirror returns a Mirror, and creates the parent directories of the destinations. The minFree argument is the
// number of bytes that must remain free. NewMirror returns storage.ErrNoSpace if the copies would not fit. The methods
// return the same error if space runs out later.
func NewMirror(ctx context.Context, trees []Pair, minFree int64) (*Mirror, error) {
	m := &Mirror{trees: trees, minFree: minFree, stamps: map[string]stamp{}}

	for _, tree := range trees {
		if err := os.MkdirAll(filepath.Dir(tree.To), 0o700); err != nil {
			return nil, err
		}
	}

	dir := filepath.Dir(trees[0].To)
	m.reflinks = HasReflinks(dir)
	m.tracksChanges = true

	for _, tree := range trees {
		m.reflinks = m.reflinks && onSameDevice(tree.From, dir)
		m.tracksChanges = m.tracksChanges && tracksChanges(tree.From)
	}

	var needed int64
	for _, tree := range trees {
		size, err := m.measure(ctx, tree.From)
		if err != nil {
			return nil, err
		}

		needed += size
	}

	return m, m.checkSpace(needed)
}

func onSameDevice(a, b string) bool {
	var first, second unix.Stat_t

	return unix.Stat(a, &first) == nil && unix.Stat(b, &second) == nil && first.Dev == second.Dev
}

// HasReflinks reports whether files in a directory can share their blocks.
func HasReflinks(dir string) bool {
	var files [2]int
	for i := range files {
		fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return false
		}
		defer unix.Close(fd) //nolint:errcheck // the file is empty

		files[i] = fd
	}

	return unix.IoctlFileClone(files[0], files[1]) == nil
}

// tracksChanges reports whether change times on the file system of dir are known to be reliable. The file system must
// update the change time at the first write to a clean page of a memory mapping, which tmpfs, for example, does not.
//
// Without reliable change times, a snapshot copies all files while the jails are paused. With them, it copies only the
// changed files then, but the pause still grows with the number of files.
func tracksChanges(dir string) bool {
	var st unix.Statfs_t
	known := []int64{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC}

	return unix.Statfs(dir, &st) == nil && slices.Contains(known, st.Type)
}

// measure estimates the space for a copy of a directory.
func (m *Mirror) measure(ctx context.Context, dir string) (size int64, err error) {
	// This walk only reads metadata, so it does no harm if a symlink replaces a directory meanwhile.
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		size += entryCost

		if err != nil || m.reflinks || !entry.Type().IsRegular() {
			return ctx.Err() // if the error persists, the copy reports it
		}

		if info, err := entry.Info(); err == nil {
			size += allocatedShare(info)
		}

		return ctx.Err()
	})

	return size, err
}

// checkSpace returns ErrNoSpace if writing the given number of bytes would leave less than the minimum free space.
func (m *Mirror) checkSpace(needed int64) error {
	free, err := Available(filepath.Dir(m.trees[0].To))
	if err != nil {
		return err
	}

	if free-needed < m.minFree {
		return fmt.Errorf("%w: the copy needs %d MiB, %d MiB are free, and %d MiB must stay free",
			storage.ErrNoSpace, (needed+1<<20-1)>>20, free>>20, m.minFree>>20)
	}

	return nil
}

// Approach copies the directories while the jails are still writing to them, so that little is left for Finish. It
// repeats until the remaining changes are small or stop shrinking, for at most maxRounds rounds.
func (m *Mirror) Approach(ctx context.Context) error {
	if !m.tracksChanges {
		return nil // Finish has to copy everything anyway
	}

	var previous progress

	for number := range maxRounds {
		// Limit repeated copies. Without reflinks, a file that keeps changing would be copied in vain in every round.
		m.allowance = previous.copied / 4

		_, err := m.round(ctx, true)
		if err != nil {
			return err
		}

		current := m.progress

		// Do not compare with the first round, in which all files may have been too recently changed to be settled.
		stagnates := number > 1 && current.total() > previous.total()/2
		if current.total() < smallRemainder || stagnates {
			break
		}

		if number == 0 && current.young > 0 {
			if err := wait.Sleep(ctx, settleTime); err != nil {
				return err
			}
		}

		previous = current
	}

	return nil
}

// Finish copies all remaining changes, so that the destinations match the sources exactly. Nothing
// may write to the sources meanwhile. Finish does not sync the files to the disk.
func (m *Mirror) Finish(ctx context.Context) error {
	_, err := m.round(ctx, false)

	return err
}

// progress counts the bytes of changed files that one scan of the source directories has copied or
// put off.
type progress struct {
	copied int64
	young  int64 // postponed, because the files may still be changing
	again  int64 // copied a second time
}

func (p progress) total() int64 { return p.copied + p.young }

// round scans the source directories once, copies what has changed, and returns the number of bytes
// copied. live says whether jails may still be writing to the sources.
func (m *Mirror) round(ctx context.Context, live bool) (copied int64, err error) {
	m.progress = progress{}

	for _, tree := range m.trees {
		r := &round{Mirror: m, top: tree.To, live: live, links: map[fileID]string{}}

		if err := r.update(ctx, unix.AT_FDCWD, tree.From, tree.To); err != nil {
			return 0, err
		}
	}

	return m.copied, nil
}

// postpones reports whether to leave a large file for later while jails are still writing to the
// source directory. Copying a file that will change again is wasted work. A file is therefore put
// off if it was modified just now (isSettled is false), or if it was copied before and the budget
// for repeated copies is used up.
func (r *round) postpones(to string, st *unix.Stat_t, isSettled bool) bool {
	size := st.Blocks * blockUnit
	_, wasCopied := r.stamps[to]

	switch {
	case !r.live || r.reflinks || size < smallRemainder:
		return false
	case !isSettled:
		r.young += size
		return true
	case wasCopied && r.again+size > r.allowance:
		return true
	case wasCopied:
		r.again += size
	}

	return false
}

// A round is one scan of a source directory that copies its changes to the destination. It opens
// each source file relative to its parent's file descriptor, because a jail could replace any part
// of a path with a symlink.
type round struct {
	*Mirror

	top       string            // the top directory of the copy
	live      bool              // the originals may change
	device    uint64            // the device of the original top directory
	links     map[fileID]string // the first copy of each file with hard links
	unchecked int64             // bytes written since the last check of the space
}

// update brings the copy of one file or directory up to date. The source is name, in the directory
// with the file descriptor parent. The argument to is the path of the copy.
func (r *round) update(ctx context.Context, parent int, name, to string) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	if err := checkName(strings.TrimPrefix(to, r.top+"/")); err != nil {
		return err
	}

	err := r.updateEntry(ctx, parent, name, to)
	if r.live && isTransient(err) {
		return r.remove(to)
	}

	return err
}

func (r *round) updateEntry(ctx context.Context, parent int, name, to string) error {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_REALTIME, &now); err != nil {
		return err
	}

	var st unix.Stat_t
	if err := unix.Fstatat(parent, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &fs.PathError{Op: "stat", Path: name, Err: err}
	}

	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return r.updateDirectory(ctx, parent, name, to, &st)
	}

	id := fileID{device: st.Dev, inode: st.Ino}
	if first := r.links[id]; first != "" {
		if err := r.remove(to); err != nil {
			return err
		}

		return os.Link(first, to)
	}

	current := stampOf(&st)
	if r.stamps[to] != current {
		if r.postpones(to, &st, current.isSettled(now)) {
			return nil
		}

		if err := r.replace(ctx, parent, name, to, &st); err != nil {
			return err
		}

		if r.live && current.isSettled(now) && len(r.stamps) < maxStamps {
			r.stamps[to] = current
		}
	}

	if st.Nlink > 1 {
		r.links[id] = to
	}

	return nil
}

// remove deletes a copied file or directory tree, and forgets that its files were copied. The copy need not exist.
func (r *round) remove(to string) error {
	// With a stale stamp, a file would look as if it were already copied after its directory is renamed and then
	// renamed back.
	_ = filepath.WalkDir(to, func(path string, _ fs.DirEntry, _ error) error {
		delete(r.stamps, path)
		return nil
	})

	return os.RemoveAll(to)
}

func (r *round) updateDirectory(ctx context.Context, parent int, name, to string, st *unix.Stat_t) error {
	if parent == unix.AT_FDCWD {
		r.device = st.Dev
	}

	if st.Dev != r.device {
		return errMountPoint(name)
	}

	dir, err := open(parent, name, st)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // read-only

	names, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}

	slices.Sort(names)

	if err := r.prepareDirectory(to, names); err != nil {
		return err
	}

	for _, child := range names {
		if err := r.update(ctx, int(dir.Fd()), child, to+"/"+child); err != nil {
			return err
		}
	}

	return copyAttributes(dir, to, st)
}

// prepareDirectory ensures that the given path is a directory, and removes all its entries except the named ones. The
// names must be sorted.
func (r *round) prepareDirectory(to string, names []string) error {
	if info, err := os.Lstat(to); err != nil || !info.IsDir() {
		if err := r.remove(to); err != nil {
			return err
		}

		if err := r.charge(entryCost); err != nil {
			return err
		}

		return os.Mkdir(to, 0o700)
	}

	entries, err := os.ReadDir(to)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if _, wanted := slices.BinarySearch(names, entry.Name()); wanted {
			continue
		}

		if err := r.remove(to + "/" + entry.Name()); err != nil {
			return err
		}
	}

	return nil
}

// replace deletes the old copy of an entry, and copies the entry again. The entry must not be a directory.
func (r *round) replace(ctx context.Context, parent int, name, to string, st *unix.Stat_t) error {
	if err := r.remove(to); err != nil {
		return err
	}

	if err := r.charge(entryCost); err != nil {
		return err
	}

	var err error

	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		return r.copyFile(ctx, parent, name, to, st)
	case unix.S_IFLNK:
		err = copySymlink(parent, name, to)
	default:
		err = unix.Mknod(to, st.Mode, int(st.Rdev))
	}

	if err != nil {
		return &fs.PathError{Op: "copy", Path: name, Err: err}
	}

	return copyAttributes(nil, to, st)
}

func copySymlink(parent int, name, to string) error {
	target, err := readSymlink(parent, name)
	if err != nil {
		return err
	}

	return unix.Symlink(target, to)
}

// charge records bytes that are about to be written, and checks the free space after every chunkSize bytes. The check
// in NewMirror is not enough, because the originals may grow, and other jails use the disk too.
func (r *round) charge(bytes int64) error {
	r.unchecked += bytes
	if r.unchecked < chunkSize {
		return nil
	}

	r.unchecked = 0

	return r.checkSpace(bytes)
}
