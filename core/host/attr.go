package host

import (
	"context"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Link describes how to treat a symlink as last path component.
type Link uint8

// The ways to treat it.
const (
	Replace Link = iota // replace the symlink itself
	Follow              // use the file it leads to
	Refuse              // return an error
)

// Attr holds the attributes of a file besides its content.
type Attr struct {
	Mode    *fs.FileMode // setgid and sticky only for directories; nil: see Fresh
	Fresh   fs.FileMode  // mode of new or replaced content if Mode is nil; 0: keep the old one, or 0600 for a new file
	UID     *int         // nil: keep
	GID     *int         // nil: keep
	Last    Link
	NoLinks bool        // refuse symlinks everywhere in the path
	Parents fs.FileMode // mode of missing parent directories to create; 0: they are an error
	Temp    string      // directory for the temporary file, on the same file system; empty: that of the file
	Private bool        // drop a foreign owner and ACL, and any mode wider than 0600 unless Mode sets it
	// Check receives the path of a private copy with the same base name, before the
	// file is replaced. If it returns an error, the old file stays.
	Check func(ctx context.Context, path string) error
	// Base, if not nil, is the content that the new content was derived from. Put fails if
	// the file has changed since, instead of overwriting that change.
	Base []byte
	// Shared marks a file that others edit too, so that a rollback keeps their lines. Base
	// implies it.
	Shared bool
	// Reversal, if set, goes into the undo record.
	Reversal *Reversal
	// WholeTree is the top directory, without symlinks, if Chattr gives the same attributes to everything below that
	// directory. The names within the tree then do not matter.
	WholeTree string

	// KeepSpecial makes Chattr keep the set-id and sticky bits of a file whose owner stays.
	KeepSpecial bool
	// Unsynced content survives a crash of Keel, but not one of the machine.
	Unsynced bool
	// LazyRename saves one of two syncs. After a crash of the machine, the file may have its whole old content.
	LazyRename bool

	own     bool       // allow writes to Keel's own files
	restore *FileState // overrides all other attributes of new content
	mounted bool       // allow a directory on which something is mounted
}

// valid rejects invalid modes.
func (a Attr) valid(directory bool) error {
	modes := []fs.FileMode{a.Fresh, a.Parents}
	if a.Mode != nil && directory {
		modes = append(modes, *a.Mode&^(fs.ModeSetgid|fs.ModeSticky))
	} else if a.Mode != nil {
		modes = append(modes, *a.Mode)
	}

	for _, m := range modes {
		if m&^fs.ModePerm != 0 {
			return fmt.Errorf("mode %#o has more than permission bits", uint32(m))
		}
	}

	return nil
}

// readACL reads the ACL. The mode's group bits become those of the owning group.
func (f *file) readACL() (err error) {
	f.acl, err = aclOf(f.fd)
	if err != nil {
		return err
	}
	if f.acl != nil {
		f.info.mode = f.info.mode&^fs.ModePerm | f.acl.perm()
	}

	return nil
}

// special are the mode bits other than permissions.
const special = fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky

// resolvedAttr is an Attr resolved for one file. An ID of -1 or a nil mode means unchanged.
type resolvedAttr struct {
	uid  int
	gid  int
	mode *fs.FileMode
	// keepSpecial is Attr.KeepSpecial.
	keepSpecial bool
}

// resolveAttr resolves a for the existing file old, or for a new file if old is nil.
func (v *View) resolveAttr(a Attr, old *file) resolvedAttr {
	resolved := resolvedAttr{uid: -1, gid: -1, mode: a.Mode, keepSpecial: a.KeepSpecial}
	switch {
	case a.Private:
		resolved.uid = v.uid
		resolved.gid = os.Getegid()
	case old != nil:
		resolved.uid = old.info.UID
		resolved.gid = old.info.GID
	}

	if a.UID != nil {
		resolved.uid = *a.UID
	}
	if a.GID != nil {
		resolved.gid = *a.GID
	}

	return resolved
}

// differs reports whether a file does not have these attributes yet.
func (a resolvedAttr) differs(f *file) bool {
	mode := f.info.mode & (fs.ModePerm | special)
	if a.keepsSpecialBits(f) && a.mode != nil {
		mode &= fs.ModePerm | *a.mode // like chmod(1), keep special bits that are not mentioned
	}

	return a.ownerDiffers(f) || (a.mode != nil && *a.mode != mode)
}

func (a resolvedAttr) ownerDiffers(f *file) bool {
	otherUser := a.uid >= 0 && a.uid != f.info.UID
	otherGroup := a.gid >= 0 && a.gid != f.info.GID
	return otherUser || otherGroup
}

// apply sets a file's owner and mode in place. If the owner changes, it also removes
// set-id bits, which not every system does.
func (a resolvedAttr) apply(f *file) (changed bool, err error) {
	mode := a.mode
	if a.ownerDiffers(f) {
		if err := unix.Fchown(f.fd, a.uid, a.gid); err != nil {
			return false, ownerError(a.uid, a.gid, err)
		}

		changed = true

		if mode == nil && f.info.mode&special != 0 && !f.info.IsDir() {
			plain := f.info.mode & fs.ModePerm
			mode = &plain
		}
	}

	if mode != nil {
		bits := *mode
		access := f.acl

		if a.keepsSpecialBits(f) {
			bits |= f.info.mode & special
		}
		if access != nil {
			access = access.with(bits & fs.ModePerm)
		}

		if err := setAccess(f.fd, access, bits); err != nil {
			return changed, err
		}
	}

	return true, syncFD(f.fd)
}

// setAccess sets an ACL, or removes it if a is nil, and then the mode. Where both set
// permissions, the ACL's count.
func setAccess(fd int, a acl, mode fs.FileMode) error {
	if err := setACL(fd, a); err != nil {
		return fmt.Errorf("set ACL: %w", err)
	}

	if a != nil {
		mode = mode&special | a.statMode()
	}

	return unix.Fchmod(fd, sysMode(mode))
}

// sysMode converts a mode for system calls.
func sysMode(mode fs.FileMode) uint32 {
	bits := uint32(mode & fs.ModePerm)
	if mode&fs.ModeSetuid != 0 {
		bits |= unix.S_ISUID
	}
	if mode&fs.ModeSetgid != 0 {
		bits |= unix.S_ISGID
	}
	if mode&fs.ModeSticky != 0 {
		bits |= unix.S_ISVTX
	}

	return bits
}

func (a resolvedAttr) keepsSpecialBits(f *file) bool {
	return f.info.IsDir() || (a.keepSpecial && !a.ownerDiffers(f))
}
