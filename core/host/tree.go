package host

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Tree is a View that can also write. Unless a method or an option says otherwise, a change has been synced to disk
// when the method returns.
//
// A Tree refuses to change a mount point itself, and anything on a kernel file system such as proc, sysfs, cgroup and
// devpts. Mounts in the middle of a path are allowed. It also refuses Keel's own files below /run/keel and
// /var/lib/keel, whatever path leads there; see Own.
//
// A Tree is safe for concurrent use. It does not exclude other processes; take the host lock for that.
type Tree struct {
	View
	*sharedState
	own    bool // allow writes to Keel's own files
	notes  func(note string)
	labels func(path string, mode fs.FileMode) (string, error) // see WithLabels
	undo   func(Change) error                                  // see WithUndo
}

// sharedState is shared by a Tree and the copies that methods such as Own and WithUndo return.
type sharedState struct {
	random    io.Reader     // for temporary names
	noteAfter time.Duration // how long to wait for the lock before reporting it

	mu sync.Mutex // guards random
}

// OpenTree opens the machine at root for writing.
func OpenTree(root string) (*Tree, error) {
	v, err := OpenView(root)
	if err != nil {
		return nil, err
	}

	return newTree(v), nil
}

func newTree(v *View) *Tree {
	return &Tree{View: *v, sharedState: &sharedState{random: rand.Reader, noteAfter: 2 * time.Second}}
}

// OpenDirectory opens one directory of a machine for writing. The arguments are the machine's root, and the directory's
// path on that machine. The directory becomes the root of the returned Tree, so no path can lead out of it.
// OpenDirectory creates nothing, and refuses symlinks in the path.
func OpenDirectory(root, path string) (*Tree, error) {
	v, err := OpenView(root)
	if err != nil {
		return nil, err
	}
	defer v.Close() //nolint:errcheck // nothing was written

	p, err := v.walk(path+"/.", walkOptions{noLinks: true})
	if err != nil {
		return nil, fmt.Errorf("open directory %s: %w", path, err)
	}
	defer p.close()

	fd, err := openat(p.dir.fd, ".", openTop, 0)
	if err != nil {
		return nil, fmt.Errorf("open directory %s: %w", path, err)
	}

	v, err = newView(fd, filepath.Join(root, path))
	if err != nil {
		return nil, err
	}

	return newTree(v), nil
}

// Remove deletes a file, a symlink or an empty directory, and reports whether the path existed. It does not follow a
// symlink in the last component. It returns an error for a device, and for a directory that is not empty.
func (t *Tree) Remove(path string) (changed bool, err error) {
	changed, err = t.remove(path)
	return changed, pathError("remove", path, err)
}

func (t *Tree) remove(path string) (bool, error) {
	p, err := t.removable(path, t.own)
	if p == nil {
		return false, err
	}

	defer p.close()

	if err := t.record(p, change{removal: true}); err != nil {
		return false, err
	}

	flags := 0
	if p.info.IsDir() {
		flags = unix.AT_REMOVEDIR
	}

	dir, err := p.dir.reopen()
	if err != nil {
		return false, err
	}
	defer closeFD(dir)

	err = retryEINTR(func() error { return unix.Unlinkat(p.dir.fd, p.name, flags) })
	switch {
	case errors.Is(err, unix.ENOENT):
		return false, nil
	case errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EEXIST):
		return false, errNotEmpty
	case err != nil:
		return false, err
	}

	return true, syncFD(dir)
}

var errNotEmpty = errors.New("the path is a directory that is not empty")

// RemoveFlat removes a directory and the files in it. It does not recurse into subdirectories. A missing directory is
// not an error.
func (t *Tree) RemoveFlat(dir string) error {
	names, err := t.List(dir)
	if err != nil && !IsMissing(err) {
		return err
	}

	for _, name := range names {
		if _, err := t.Remove(dir + "/" + name); err != nil {
			return err
		}
	}

	_, err = t.Remove(dir)
	return err
}

// Rename atomically renames one of Keel's own files within its directory. If several processes rename the same file,
// one succeeds and the others get fs.ErrNotExist.
func (t *Tree) Rename(from, to string) error {
	if !t.own || !OwnPath(from) || filepath.Dir(from) != filepath.Dir(to) {
		return pathError("rename", from, errors.ErrUnsupported)
	}

	p, err := t.walk(from, walkOptions{})
	if err != nil {
		return pathError("rename", from, err)
	}
	defer p.close()

	dir, err := p.dir.reopen()
	if err != nil {
		return pathError("rename", from, err)
	}
	defer closeFD(dir)

	err = retryEINTR(func() error { return unix.Renameat(dir, p.name, dir, filepath.Base(to)) })
	if err != nil {
		return pathError("rename", from, err)
	}

	return pathError("rename", from, syncFD(dir))
}

// reopen returns a new descriptor for the directory that, unlike d.fd, can be used to list and sync
// it.
func (d directory) reopen() (int, error) {
	fd, err := openat(d.fd, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return -1, fmt.Errorf("open the parent directory: %w", err)
	}

	return fd, nil
}

// Mkdir creates a directory and missing parents, all with this mode, and reports
// whether it created any. An existing directory stays unchanged. A directory created in
// a user's directory belongs to that user.
// After an error the new directories are removed again.
func (t *Tree) Mkdir(path string, mode fs.FileMode) (changed bool, err error) {
	changed, err = t.mkdir(path, mode)
	return changed, pathError("make directory", path, err)
}

func (t *Tree) mkdir(path string, mode fs.FileMode) (made bool, err error) {
	if err := (Attr{Mode: &mode}).valid(true); err != nil {
		return false, err
	}

	var fresh newDirs
	makeMissing := func(w *walk, name string) error {
		if !t.own {
			if err := w.notOwn(name, fileID{}); err != nil {
				return err
			}
		}

		return t.makeDir(&fresh, w, name, mode)
	}

	p, err := t.walk(path+"/", walkOptions{mkdir: makeMissing})
	if err != nil {
		return fresh.undo(&t.View), err
	}

	p.close()
	return len(fresh) > 0, nil
}

// newDirs are the directories that one call created, parents first.
type newDirs []newDir

type newDir struct {
	path string
	id   fileID
}

// undo removes the new directories after a failed call. It reports whether any remains, because it is no longer empty
// or cannot be removed.
func (n newDirs) undo(v *View) (stays bool) {
	for _, d := range slices.Backward(n) {
		p, err := v.walk(d.path, walkOptions{})
		if err != nil {
			return true
		}
		if p.there && p.info.id == d.id {
			err = unix.Unlinkat(p.dir.fd, p.name, unix.AT_REMOVEDIR) // fails unless the directory is empty
		}

		p.close()

		if err != nil {
			return true
		}
	}

	return false
}

// makeDir creates one directory and adds it to the list of new directories. It sets the owner and mode under a
// temporary name, and only then renames the directory.
func (t *Tree) makeDir(made *newDirs, w *walk, name string, mode fs.FileMode) error {
	parent := w.at
	path := w.join(name)

	if err := parent.checkCreate(); err != nil {
		return err
	}

	dir, err := parent.reopen()
	if err != nil {
		return err
	}
	defer closeFD(dir)

	if err := t.record(&dirEntry{dir: parent, name: name, path: path, w: w}, change{}); err != nil {
		return err
	}

	tmp, err := t.tempDir(parent)
	if err != nil {
		return err
	}
	defer tmp.discard()

	if err := t.setUpDirectory(tmp, parent, mode); err != nil {
		return err
	}

	info, err := fstat(tmp.fd, name)
	if err != nil {
		return err
	}

	if err := t.label(tmp.fd, path, fs.ModeDir); err != nil {
		return err
	}

	if err := syncFD(tmp.fd); err != nil {
		return err
	}

	err = tmp.renameNew(parent, name)
	switch {
	case errors.Is(err, unix.EEXIST):
		return nil // someone else created it first; the walk checks it
	case err != nil:
		return err
	}

	*made = append(*made, newDir{path, info.id})
	return syncFD(dir)
}

// setUpDirectory sets the mode of a new directory. If an untrusted user owns the parent, the new directory gets the
// same owner and group.
func (t *Tree) setUpDirectory(tmp *temp, parent directory, mode fs.FileMode) error {
	if err := tmp.checkEmpty(); err != nil {
		return err
	}

	if !t.trusts(parent.uid) {
		if err := unix.Fchown(tmp.fd, parent.uid, parent.gid); err != nil {
			return ownerError(parent.uid, parent.gid, err)
		}
	}

	info, err := fstat(tmp.fd, tmp.name)
	if err != nil {
		return err
	}

	mode |= info.mode & fs.ModeSetgid // keep the setgid bit if it was inherited from the parent

	return unix.Fchmod(tmp.fd, sysMode(mode))
}

// Symlink makes path a symlink with the given text, and reports whether it changed
// anything. It replaces a file or another symlink, but not a directory or a device.
func (t *Tree) Symlink(text, path string) (changed bool, err error) {
	changed, err = t.symlink(text, path)
	return changed, pathError("link", path, err)
}

func (t *Tree) symlink(text, path string) (bool, error) {
	p, err := t.locate(path, Attr{own: t.own}, nil)
	if err != nil {
		return false, err
	}
	defer p.close()

	if p.there {
		switch {
		case p.info.mode.Type() == linkType:
			old, _, err := readLink(p.dir.fd, p.name)
			if err == nil && old == text {
				return false, nil
			}
		case !p.info.mode.IsRegular():
			return false, p.wrongKind(p.info, "a symlink or a regular file")
		}
	}

	if err := p.mayReplace(); err != nil {
		return false, err
	}

	dir, err := p.dir.reopen()
	if err != nil {
		return false, err
	}
	defer closeFD(dir)

	if err := t.record(p, change{link: text}); err != nil {
		return false, err
	}

	tmp, err := t.tempLink(p.dir, text)
	if err != nil {
		return false, err
	}
	defer tmp.discard()

	if err := tmp.rename(p.dir, p.name); err != nil {
		return false, err
	}

	return true, syncFD(dir)
}

// Chattr sets the owner and mode of an existing file or directory, and reports whether it changed anything. It uses
// only these fields of the Attr: Mode, UID, GID, Last, NoLinks, KeepSpecial and WholeTree. A directory may be a mount
// point; Chattr then changes the mounted directory.
func (t *Tree) Chattr(path string, a Attr) (changed bool, err error) {
	changed, err = t.chattr(path, a)
	return changed, pathError("change attributes of", path, err)
}

func (t *Tree) chattr(path string, a Attr) (bool, error) {
	a.own = t.own
	fix, err := t.fixable(path, a)
	if fix == nil {
		return false, err
	}

	defer fix.close()

	if err := t.record(fix.entry, change{metadataOnly: true, file: fix.file}); err != nil {
		return false, err
	}

	return t.fixInPlace(fix.file, fix.wanted, path)
}

// WithNotes returns a copy of the tree that passes its notes to the given function. A note is one sentence that an
// operator should know but that is not an error, such as the lost attributes of a file or the holder of the lock. The
// function is called on the caller's goroutine, and never with file content. Closing the tree also closes the copy.
func (t *Tree) WithNotes(f func(note string)) *Tree {
	with := *t
	with.notes = f
	return &with
}

// note formats a note and passes it to the function from WithNotes, if there is one.
func (t *Tree) note(format string, args ...any) {
	if t.notes != nil {
		t.notes(fmt.Sprintf(format, args...))
	}
}

// WithLabels returns a copy of the tree that asks the given function for the SELinux label of each new file and
// directory. The function returns the label for a path, or "" to keep the label that the kernel assigns. If it fails,
// nothing is created. Closing the tree also closes the copy.
func (t *Tree) WithLabels(f func(path string, mode fs.FileMode) (label string, err error)) *Tree {
	with := *t
	with.labels = f
	return &with
}

// label sets the SELinux label of a new file while the file still has its temporary name. The path argument is the
// file's final name.
func (t *Tree) label(fd int, path string, mode fs.FileMode) error {
	if t.labels == nil {
		return nil
	}

	label, err := t.labels(path, mode)
	if err != nil || label == "" {
		return err
	}

	if err := setLabel(fd, label); err != nil {
		return fmt.Errorf("set SELinux label %s: %w", label, err)
	}

	return nil
}
