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

// View provides read access to the file system of a machine whose root is a given directory. All paths are paths on
// that machine, and a relative path also starts at its root.
//
// Every path is walked component by component, with a descriptor for each directory. Symlinks are resolved inside the
// root, and ".." never leaves it. A path with more than 40 symlinks is an error. The magic links of proc, such as
// /proc/PID/root, are refused; other files of proc and sysfs can be read.
//
// The ownership rule stops an unprivileged user from redirecting Keel to another user's files. The rule trusts root,
// the user running Keel and the owner of the root directory. Where any other user owns a directory or a symlink on a
// path, these limits apply:
//
//   - A path may lead from the user's directory into a directory of another owner, unless everyone may write to the
//     latter. With that permission, the user could have moved it there from elsewhere.
//   - Below the user's directory, Keel reads and changes nothing in a directory that root owns. Nor does it open
//     another owner's private file to more users. In both cases, the user may have renamed the directory or the file.
//   - The user's symlink may lead only to what that user owns. The same holds for any symlink below the user's
//     directory. Only the destination is checked, not the directories on the way. If the destination is missing, the
//     directory that would contain it is checked.
//
// Users can also rename the entries of a directory that they do not own, if it is not sticky and its group bits, its
// other bits or an ACL let them write to it. Below such a shared directory:
//
//   - A symlink may lead only to what those users can write to, or to what is below a directory that they can write to.
//   - Keel reads and changes nothing below a directory of root that those users cannot list or enter. Nor does it open
//     a file that they cannot read to more users.
//
// In a sticky directory such as /tmp, users can rename only what they own. Files in a user's directory may belong to
// anybody. See trustsGroup for the groups that are exempt, CheckFixed for paths that other programs resolve, and Origin
// for reverting a change.
//
// The rule resembles CHASE_SAFE of systemd-tmpfiles and the kernel's protected_symlinks. Unlike with CHASE_SAFE, a
// symlink's target may pass through directories of root, and the owner of the symlink's directory is checked too.
//
// A View is safe for concurrent use.
//
// We rejected os.Root, which refuses the absolute symlinks that hosts are full of, and RESOLVE_IN_ROOT, which follows a
// user's symlink into a directory of root. Administrators are not trusted either, because not every process with their
// UID may act as root.
//
// The rule has limits. Within a user's tree, a declared file or mode can land in a renamed directory of a third user,
// or, in a tree that root shares with a group, in a public directory of root. A user can also move a symlink of root
// into a sticky directory, where Keel follows it. A recursive change refuses to open root's private files to a user who
// can write above its tree, but cannot notice a file that was moved in from elsewhere.
type View struct {
	root             *os.File
	id               fileID
	mount            uint64 // mount ID of the root; 0 if unavailable
	owner            int    // UID of the root directory
	group            int    // GID of the root directory
	uid              int    // effective UID of this process
	sweeper          *sweeper
	mounted          *mountedNames
	routes           *sync.Map // maps a directory to its route
	routesEverywhere bool      // see RememberRoutes
	inspects         bool      // see Inspecting
	purges           bool      // see Purging
	draft            *Draft    // see Draft.View
	origin           *Origin   // see Tree.Reverting
	successors       *sync.Map // see noteSuccessor
}

// ReadWithoutBlocking holds the flags for [os.OpenFile] with which to read a file that another user could have replaced
// with a FIFO. A plain open would wait for a writer forever.
const ReadWithoutBlocking = os.O_RDONLY | unix.O_NONBLOCK

// OpenView opens the machine whose root is the given directory. Symlinks in the path of that directory are followed.
func OpenView(root string) (*View, error) {
	fd, err := openat(unix.AT_FDCWD, root, openTop, 0)
	if err != nil {
		return nil, fmt.Errorf("open root %s: %w", root, err)
	}

	return newView(fd, root)
}

// newView returns a View whose root is the open directory fd. It closes fd if it fails.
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

// Close closes the root directory. The View must not be used afterwards.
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

// top returns the machine's root directory, at which the resolution of every path starts.
func (v *View) top() directory {
	return directory{
		fd:   int(v.root.Fd()),
		uid:  v.owner,
		gid:  v.group,
		id:   v.id,
		view: v,
	}
}

// trusts reports whether Keel may follow paths through a user's directories and symlinks without restrictions. That
// holds for root, the user who runs Keel, and the owner of the root directory.
func (v *View) trusts(uid int) bool { return uid == 0 || uid == v.uid || uid == v.owner }

// Read returns the content of a regular file. It fails for any other type of file, and for a file larger than max
// bytes. So it never blocks on a pipe or a device.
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
		return nil, fmt.Errorf("the file is larger than the limit of %d bytes", max)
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

// ownGroup sets the group bits of the mode in e.info to the real permissions of the file's group.
// That is needed for a file with an ACL, where stat(2) reports the ACL's mask in those bits.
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
		err = fmt.Errorf("the directory has more than the limit of %d entries", maxNames)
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

// Place follows all symlinks in path, and returns the directory entry at which the path ends. The last component may be
// missing. A path with a trailing slash must name a directory, and the Place is then that directory itself.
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

func (f *file) close() { closeFD(f.fd) } // code that writes to the file has synced it already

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

// openAs opens the file at e for reading, with additional open(2) flags. It fails if the file's
// type has changed since the path was resolved, or if an untrusted user's symlink has led to
// someone else's file.
func (e *dirEntry) openAs(flags int) (*file, error) {
	// The name may have been replaced with a pipe or a terminal since the walk. The flags keep such a file from
	// blocking this process, or becoming its controlling terminal.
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
		return fmt.Errorf("the path leads to %s, which is %s, not %s", e.path, info.Kind(), want)
	}
	return fmt.Errorf("the path is %s, not %s", info.Kind(), want)
}
