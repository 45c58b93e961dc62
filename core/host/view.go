package host

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// View is read access to the file system of the machine rooted at a directory. Paths
// are those of the machine; a relative one also starts at its root.
//
// Every path is walked component by component, with a descriptor for each directory.
// Symlinks are resolved inside the root, and ".." never leaves it. A path with more
// than 40 symlinks is an error. Magic links of proc are refused; files of proc and
// sysfs can be read.
//
// The ownership rule stops an unprivileged user from redirecting Keel to another user's
// files. It trusts root, the user running Keel and the owner of the root directory. For
// everyone else who owns a directory or a symlink:
//
//   - A directory of a user leads to a directory of another owner, unless everyone may
//     write to that. rename(2) needs that permission to move it there from elsewhere.
//   - Below a user's directory, nothing in a directory of root is read or changed, and nothing
//     that is private to another owner is opened to more users. She may have renamed either.
//   - A symlink of a user leads only to what that user owns. A symlink anywhere below a user's
//     directory leads only to what the owner of that directory owns. What counts is the
//     destination, not the directories on the way. If the destination is missing, the
//     directory that would contain it counts.
//
// Others can rename entries too if the group bits, the other bits or an ACL let them write to
// a directory that is not sticky. Below such a shared directory:
//
//   - A symlink leads only to what they can write to, or to what is below a directory that they
//     can write to.
//   - Nothing is read or changed below a directory of root that is closed to them, and nothing
//     that they cannot read is opened to more users.
//
// In a sticky directory such as /tmp, users can rename only what they own. Files in a user's
// directory may belong to anybody. See trustsGroup for the groups that are exempt, CheckFixed
// for paths that other programs resolve, and Origin for reverting a change.
//
// The rule resembles CHASE_SAFE of systemd-tmpfiles and the kernel's
// protected_symlinks. Unlike with CHASE_SAFE, a symlink's text may pass through
// directories of root, and the owner of the symlink's directory counts too.
//
// A View is safe for concurrent use.
type View struct {
	root             *os.File
	id               fileID
	mount            uint64 // mount ID of the root; 0 if unavailable
	owner            int    // of the root
	group            int    // of the root
	uid              int    // of Keel
	sweeper          *sweeper
	mounted          *mountedNames
	routes           *sync.Map // of route, by directory
	routesEverywhere bool      // see RememberRoutes
	inspects         bool      // see Inspecting
	purges           bool      // see Purging
	draft            *Draft    // see Draft.View
	origin           *Origin   // see Tree.Reverting
	successors       *sync.Map // see noteSuccessor
}

// OpenView opens the machine at root. It follows symlinks in root itself.
func OpenView(root string) (*View, error) {
	fd, err := openat(unix.AT_FDCWD, root, openTop, 0)
	if err != nil {
		return nil, fmt.Errorf("open root %s: %w", root, err)
	}

	return newView(fd, root)
}

// newView returns the View of an open directory, which it closes after an error.
func newView(fd int, root string) (*View, error) {
	info, err := fstat(fd, root)
	if err != nil {
		closeFD(fd)
		return nil, fmt.Errorf("open root %s: %w", root, err)
	}

	return &View{
		root:       os.NewFile(uintptr(fd), root),
		id:         info.id,
		mount:      mountOf(fd),
		owner:      info.UID,
		group:      info.GID,
		uid:        os.Geteuid(),
		sweeper:    new(sweeper),
		mounted:    new(mountedNames),
		routes:     new(sync.Map),
		successors: new(sync.Map),
	}, nil
}

// Close closes the root. Make no other call after it.
func (v *View) Close() error { return v.root.Close() }

// Replaced reports whether the root's path now leads to another directory, because the
// root was moved or something was mounted on it. If the path cannot be opened, it
// returns an error.
func (v *View) Replaced() (bool, error) {
	now, err := OpenView(v.root.Name())
	if err != nil {
		return false, err
	}

	replaced := now.id != v.id || now.mount != v.mount
	return replaced, now.Close()
}

// top returns the root as the start of a walk.
func (v *View) top() directory {
	return directory{
		fd:   int(v.root.Fd()),
		uid:  v.owner,
		gid:  v.group,
		id:   v.id,
		view: v,
	}
}

// trusts reports whether the ownership rule does not apply to a user.
func (v *View) trusts(uid int) bool { return uid == 0 || uid == v.uid || uid == v.owner }

// Read returns the content of a regular file of at most max bytes. Anything else is an
// error. It never blocks.
func (v *View) Read(path string, max int64) ([]byte, error) {
	if v.IsDrafted(path) {
		return v.readDrafted(path, max)
	}

	data, err := v.read(path, max)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}

	return data, nil
}

func (v *View) read(path string, max int64) ([]byte, error) {
	p, err := v.walk(path, walkOptions{follow: true})
	if err != nil {
		return nil, err
	}
	defer p.close()

	f, err := p.openContent()
	if err != nil {
		return nil, err
	}
	defer f.close()

	data, err := f.content(max)
	if err == nil && int64(len(data)) > max {
		return nil, fmt.Errorf("holds more than the %d bytes that are read", max)
	}

	return data, err
}

// Open opens a regular file for reading, for content that is too large for Read. The caller
// closes it.
func (v *View) Open(path string) (*os.File, error) {
	if v.lacks(path) {
		return nil, &fs.PathError{Op: "open", Path: path, Err: unix.ENOENT}
	}

	p, err := v.walk(path, walkOptions{follow: true})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	defer p.close()

	f, err := p.openContent()
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}

	return os.NewFile(uintptr(f.fd), path), nil
}

// Stat describes the file at path. It follows symlinks.
func (v *View) Stat(path string) (Info, error) { return v.stat(path, true) }

// Lstat describes the file at path. It does not follow a symlink in the last component.
func (v *View) Lstat(path string) (Info, error) { return v.stat(path, false) }

func (v *View) stat(name string, follow bool) (Info, error) {
	if v.IsDrafted(name) {
		return v.draft.stat(name, follow)
	}

	p, err := v.walk(name, walkOptions{follow: follow})
	if err != nil {
		return Info{}, fmt.Errorf("stat %s: %w", name, err)
	}
	defer p.close()

	if !p.there {
		return Info{}, fmt.Errorf("stat %s: %w", name, fs.ErrNotExist)
	}

	if err := p.ownGroup(); err != nil {
		return Info{}, fmt.Errorf("stat %s: %w", name, err)
	}

	p.info.name = path.Base(name)
	p.info.dir = p.dir.id
	return p.info, nil
}

// ownGroup replaces the ACL mask in a mode with the permissions of the owning group.
func (e *dirEntry) ownGroup() error {
	canHaveACL := e.info.mode.IsRegular() || e.info.mode.Type() == fs.ModeDir
	if !canHaveACL || e.info.mode&0o070 == 0 {
		return nil
	}

	a, err := aclAt(e.dir.fd, e.name)
	if err != nil {
		return fmt.Errorf("read ACL: %w", err)
	}

	if a != nil {
		e.info.ACL = true
		e.info.mode = e.info.mode&^0o070 | a.perm()&0o070
	}

	return nil
}

// List returns the names in a directory, sorted.
func (v *View) List(path string) ([]string, error) {
	if v.draft != nil {
		names, err := v.draft.List(path)
		return names, v.draft.doubt(err)
	}

	names, err := v.list(path)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", path, err)
	}

	return names, nil
}

func (v *View) list(path string) ([]string, error) {
	p, err := v.walk(path, walkOptions{follow: true})
	if err != nil {
		return nil, err
	}
	defer p.close()

	f, err := p.openDirectory()
	if err != nil {
		return nil, err
	}

	return namesIn(f.fd)
}

// namesIn returns the names in an open directory, sorted, and closes it.
func namesIn(fd int) ([]string, error) {
	dir := os.NewFile(uintptr(fd), "directory")
	names, err := dir.Readdirnames(maxNames + 1)

	switch {
	case errors.Is(err, io.EOF):
		err = nil
	case len(names) > maxNames:
		err = fmt.Errorf("has more than the %d entries that are read", maxNames)
	}

	if err := errors.Join(err, dir.Close()); err != nil {
		return nil, err
	}

	slices.Sort(names)
	return names, nil
}

// Readlink returns the text of a symlink.
func (v *View) Readlink(path string) (string, error) {
	if v.IsDrafted(path) {
		return v.draft.readlink(path)
	}

	p, err := v.walk(path, walkOptions{})
	if err != nil {
		return "", fmt.Errorf("readlink %s: %w", path, err)
	}
	defer p.close()

	text, _, err := readLink(p.dir.fd, p.name)
	if err != nil {
		return "", fmt.Errorf("readlink %s: %w", path, err)
	}

	return text, nil
}

// Resolve returns path without symlinks. The last component may be missing.
func (v *View) Resolve(path string) (string, error) {
	if v.IsDrafted(path) {
		return v.draft.Resolve(path, Follow), nil
	}

	p, err := v.walk(path, walkOptions{follow: true})
	if err != nil {
		return "", fmt.Errorf("resolve %s: %w", path, err)
	}
	defer p.close()

	return p.path, nil
}

// An Identity distinguishes a directory from all others that exist at the same time.
type Identity struct{ id fileID }

// A Place identifies a directory entry by its parent directory and its name. Paths that end in the same Place name
// the same file, whatever symlinks and mounts they contain.
type Place struct {
	Directory Identity
	Name      string // "." for the directory itself
}

// Place returns where path ends after all symlinks. The last component may be missing.
// With a trailing slash it must be a directory, and the Place is the directory itself.
func (v *View) Place(path string) (Place, error) {
	p, err := v.walk(path, walkOptions{follow: true})
	if err != nil {
		return Place{}, fmt.Errorf("resolve %s: %w", path, err)
	}
	defer p.close()

	return Place{Identity{p.dir.id}, p.name}, nil
}

// A file is an open regular file or directory with its attributes.
type file struct {
	fd   int
	info Info
	acl  acl // set by readACL
}

func (f *file) close() { closeFD(f.fd) } // writers sync before

// open opens the entry for reading. It must be a regular file.
func (e *dirEntry) open() (*file, error) {
	switch {
	case !e.there:
		return nil, fs.ErrNotExist
	case !e.info.mode.IsRegular():
		return nil, e.wrongKind(e.info, "a regular file")
	}

	return e.openAs(0)
}

// openDirectory opens the entry as a directory.
func (e *dirEntry) openDirectory() (*file, error) {
	switch {
	case !e.there:
		return nil, fs.ErrNotExist
	case !e.info.IsDir():
		return nil, e.wrongKind(e.info, "a directory")
	}

	return e.openAs(unix.O_DIRECTORY)
}

// openAs opens the entry and checks the ownership rule against the open file.
func (e *dirEntry) openAs(flags int) (*file, error) {
	// The flags keep a pipe or terminal that now has this name from blocking or
	// affecting this process.
	fd, err := openat(e.dir.fd, e.name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}

	info, err := fstat(fd, e.name)
	if err == nil && info.mode.Type() != e.info.mode.Type() {
		err = e.wrongKind(info, e.info.Kind())
	}
	if err == nil {
		err = e.checkOwner(info)
	}

	if err != nil {
		closeFD(fd)
		return nil, err
	}

	return &file{fd: fd, info: info}, nil
}

// wrongKind returns the error for an unexpected type of file.
func (e *dirEntry) wrongKind(info Info, want string) error {
	if e.linked {
		return fmt.Errorf("leads to %s, which is %s, not %s", e.path, info.Kind(), want)
	}
	return fmt.Errorf("is %s, not %s", info.Kind(), want)
}
