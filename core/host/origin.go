package host

import (
	"errors"
	"fmt"
	"path"
	"slices"
)

// An Origin identifies a changed file and its directory by inode, so that an undo can detect that a
// user has since swapped another file into that path.
//
// Keel checks it only where an untrusted user can rename files, or could at the time of the change.
// Elsewhere, an undo still works after an editor has given the file a new inode.
//
// Where Keel does check it, a change must be reverted by hand after the files were restored from a backup.
type Origin struct {
	Directory Mark `json:"directory"`
	// File is zero if the path did not exist.
	File Mark `json:"file,omitzero"`
	// SHA256 is the checksum of a regular file that untrusted users can rename. A revert accepts a file with this
	// content in place of the original.
	SHA256 string `json:"sha256,omitempty"`
	// Removed is set if the change removed the file.
	Removed bool `json:"removed,omitempty"`
}

// A Mark identifies a file or directory by its inode number and creation time, so that an undo can
// recognize it later. It omits the device number, which can change at a reboot.
type Mark struct {
	Inode uint64 `json:"inode"`
	// Born is the time of creation in Unix nanoseconds, or 0 if it is unknown. It distinguishes two files when the file
	// system reuses an inode number.
	Born int64 `json:"born,omitempty"`

	UID  int    `json:"uid,omitempty"`
	GID  int    `json:"gid,omitempty"`
	Perm uint32 `json:"perm,omitempty"`

	// Renamers are the UIDs of the untrusted users who could rename the file or a directory above it. The value -1
	// stands for a group, or for everyone.
	Renamers []int `json:"renamers,omitempty"`
}

// manyUsers takes the place of a UID in Mark.Renamers when a whole group, or everyone, can rename
// the file.
const manyUsers = -1

// ErrSwapped is wrapped by the error of a revert that finds a different file or directory at the path than the one that
// was changed.
var ErrSwapped = errors.New("another user may have swapped the file; check it, and revert it by hand")

// An inode identifies a file by its inode number and creation time.
type inode struct {
	number uint64
	born   int64
}

func (m Mark) inode() inode { return inode{number: m.Inode, born: m.Born} }

// mark returns the data by which a later revert recognizes an open file or directory: its inode, creation time, owner
// and mode, and who could rename it. The depth is the number of components in its path.
func (w *walk) mark(fd, depth int) (Mark, error) {
	info, err := fstat(fd, ".")
	if err != nil {
		return Mark{}, err
	}

	m := Mark{Inode: info.id.ino, Born: birthTime(fd), UID: info.UID, GID: info.GID, Perm: uint32(info.mode.Perm())}

	for _, wr := range w.renamers(depth, info.UID) {
		if wr.isUser() {
			m.Renamers = append(m.Renamers, wr.id)
		} else {
			m.Renamers = append(m.Renamers, manyUsers)
		}
	}

	slices.Sort(m.Renamers)
	m.Renamers = slices.Compact(m.Renamers)

	return m, nil
}

func (e *dirEntry) markDirectory() (Mark, error) { return e.w.mark(e.dir.fd, len(e.w.names)) }

func (e *dirEntry) markFile(f *file) (Mark, error) { return e.w.mark(f.fd, len(e.w.names)+1) }

// origin captures the identity of the file at e and of its directory before a change, so that an
// undo can detect if either was swapped. f is the open file, or nil.
func (e *dirEntry) origin(f *file, c change) (o *Origin, err error) {
	o = &Origin{Removed: c.removal}

	o.Directory, err = e.markDirectory()
	if err != nil || f == nil {
		return o, err
	}

	o.File, err = e.markFile(f)

	// For a change of content, the record has the checksum anyway.
	needsChecksum := c.metadataOnly && o.File.Renamers != nil && f.info.mode.IsRegular()
	if err == nil && needsChecksum && !f.isOversized() {
		o.SHA256, err = f.checksum()
	}

	return o, err
}

// needsProof reports whether an undo must verify that a path still holds the file that Keel
// changed. That is necessary if an untrusted user could have swapped the files, unless that user
// owns both the earlier and the current file.
func needsProof(earlier, now Mark) bool {
	return slices.ContainsFunc(slices.Concat(earlier.Renamers, now.Renamers), func(uid int) bool {
		return uid != earlier.UID || uid != now.UID
	})
}

// standsFor reports whether an undo may treat the file now as the file earlier, which Keel changed.
// It may if they are the same inode, if the undo itself recreated the file, or if no untrusted user
// could gain from swapping them.
func (v *View) standsFor(now, earlier Mark) bool {
	if !needsProof(earlier, now) || now.inode() == earlier.inode() {
		return true
	}

	successor, _ := v.successors.Load(earlier.inode())

	return successor == now.inode()
}

// Reverting returns a copy of t for reverting the change with the given Origin. The copy changes files only in the
// directory where the change was made, and otherwise fails with ErrSwapped. If o is nil, nothing is checked.
func (t *Tree) Reverting(o *Origin) *Tree {
	with := *t
	with.origin = o

	return &with
}

// checkDirectory returns ErrSwapped, wrapped, if the directory that contains e has been swapped for
// another since Keel made the change that o describes.
func (e *dirEntry) checkDirectory(o *Origin) error {
	if o == nil {
		return nil
	}

	now, err := e.markDirectory()
	if err != nil || e.w.view.standsFor(now, o.Directory) {
		return err
	}

	return fmt.Errorf("%s is not the directory in which Keel made the change: %w", path.Dir(e.path), ErrSwapped)
}

// checkFile returns ErrSwapped, wrapped, unless f is the file that s describes or has the same
// content. Call it before an undo restores an owner or mode, so that a user cannot swap in another
// file to have its permissions changed.
func (e *dirEntry) checkFile(f *file, s *FileState) error {
	// Replacing or removing a name needs no such check: whoever can write to the directory could do
	// that anyway.
	if s.Origin == nil {
		return nil
	}

	now, err := e.markFile(f)
	if err != nil || e.w.view.standsFor(now, s.Origin.File) {
		return err
	}

	if f.info.mode.IsRegular() && !f.isOversized() {
		sum, err := f.checksum()
		if err != nil || sum == s.SHA256 || sum == s.Origin.SHA256 {
			return err
		}
	}

	return fmt.Errorf("it is not the same file that Keel changed: %w", ErrSwapped)
}

// checkReaders keeps the revert of an edit from leaking secrets. The revert puts back the lines that the edit removed
// from a private file, and a user could have swapped that file for one that they can read. So checkReaders returns an
// error if the open file is not the edited one, and has readers that the edited file did not have.
func (e *dirEntry) checkReaders(f *file, o *Origin) error {
	if o == nil || o.File.Inode == 0 {
		return nil
	}

	earlier := o.File

	now, err := e.markFile(f)
	if err != nil || e.w.view.standsFor(now, earlier) {
		return err
	}

	wasPublic := earlier.Perm&0o004 != 0
	otherOwner := now.UID != earlier.UID && !e.w.view.trusts(now.UID)
	otherGroup := now.GID != earlier.GID && now.Perm&0o040 != 0
	hasNewReaders := otherOwner || otherGroup || now.Perm&^earlier.Perm&0o044 != 0

	if wasPublic || !hasNewReaders {
		return nil
	}

	return fmt.Errorf("the file is readable by users who could not read the file that Keel edited: %w", ErrSwapped)
}

// CheckRestore predicts whether restoring the given state would be refused because the path now leads to a different
// file or directory than the one that was changed. It returns that error, which wraps ErrSwapped, or nil.
func (d *Draft) CheckRestore(s *FileState) error {
	return d.checkOrigin(string(s.Path), Replace, s.Origin, func(e *dirEntry, f *file) error {
		inPlace := (s.OnlyMetadata() || s.Mode.IsDir()) && f.info.mode.Type() == s.Mode.Type()
		if !inPlace || s.Origin.isRecreated(f) {
			return nil
		}

		return e.checkFile(f, s)
	})
}

// CheckEdit predicts whether reverting an edit would be refused because the path now leads to a different file or
// directory than the one that o describes. It returns that error, which wraps ErrSwapped, or nil.
func (d *Draft) CheckEdit(name string, o *Origin) error {
	return d.checkOrigin(name, Follow, o, func(e *dirEntry, f *file) error { return e.checkReaders(f, o) })
}

// checkOrigin predicts whether an undo would find that the path name has been swapped since the
// change that o describes. It checks the parent directory, and calls checkFile for the file itself.
// Errors other than ErrSwapped are ignored.
func (d *Draft) checkOrigin(name string, last Link, o *Origin, checkFile func(*dirEntry, *file) error) error {
	if o == nil {
		return nil
	}

	p, err := d.view.walk(name, walkOptions{follow: last == Follow})
	if err != nil {
		return nil // the directory may be restored first
	}
	defer p.close()

	err = p.checkDirectory(o)

	// Skip a staged file. An earlier step of the plan replaces it, and that step has had its own check.
	if _, isStaged := d.staged[p.path]; err == nil && !isStaged {
		if f, openErr := p.openEither(); openErr == nil {
			err = checkFile(p, f)
			f.close()
		}
	}

	if !errors.Is(err, ErrSwapped) {
		return nil
	}

	return err
}

// isRecreated reports whether f looks like a directory that an interrupted undo has already
// recreated: the original change removed the path, and f is an empty directory.
func (o *Origin) isRecreated(f *file) bool {
	return o != nil && o.Removed && f.info.IsDir() && isEmptyDir(f.fd)
}

// noteSuccessor remembers that the undo itself created f in place of the file that o describes.
// Later steps of the undo then accept the new inode, instead of suspecting that a user swapped the
// file.
func (e *dirEntry) noteSuccessor(f *file, o *Origin) error {
	if o == nil {
		return nil
	}

	now, err := e.markFile(f)
	if err == nil {
		e.w.view.successors.Store(o.File.inode(), now.inode())
	}

	return err
}
