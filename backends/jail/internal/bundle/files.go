package bundle

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// The limits of a project's files, in bytes. A Bundle is kept in memory, and is stored again after every change.
const (
	maxFilesSize = 32 << 20

	// maxWritableSize tells configuration that is mounted without :ro from data, which needs a backup of its own.
	maxWritableSize = 1 << 20

	entrySize = 2048 // at most, for the headers of a usual entry
)

var errTooLarge = errors.New("too large")

// A File is a regular file, a directory or a symlink of a project.
type File struct {
	Path    string // relative to the project's directory, which is "."
	Mode    fs.FileMode
	UID     int
	GID     int
	Content []byte // of a symlink: its target
}

// room returns the bytes that further files may have.
func (b *Bundle) room() int64 {
	room := int64(maxFilesSize)
	for _, file := range b.Files {
		room -= entrySize + int64(len(file.Content))
	}

	return room
}

// AddFiles reads the files that define the project, and the configuration that the Bundle's jails mount from it. The
// definitions are those of [apijail.Project]. AddFiles notes in LeftOut what it cannot add, and the volumes that have no
// backup.
func (b *Bundle) AddFiles(definitions []string) {
	var mounts []apijail.Volume
	var protected []string // volumes and directories

	for _, jail := range b.Jails {
		mounts = append(mounts, jail.Spec.Volumes...)
	}

	for _, v := range mounts {
		if v.Backup.IsSet() {
			protected = append(protected, v.Name)
		}

		if v.Backup.IsSet() && v.HostPath != "" {
			protected = append(protected, v.HostPath)
		}
	}

	for _, name := range definitions {
		if !path.IsAbs(name) {
			name = path.Join(b.Directory, name)
		}

		b.add(name, maxFilesSize, protected)
	}

	for _, v := range mounts {
		isWritten := func(other apijail.Volume) bool { return other.HostPath == v.HostPath && !other.ReadOnly }

		switch {
		case slices.Contains(protected, v.Name), isOfEveryHost(v.HostPath):
		case v.HostPath == "":
			b.LeaveOutVolume(v)
		case v.Library:
			b.LeaveOut(v.HostPath)
		case slices.ContainsFunc(mounts, isWritten):
			b.add(v.HostPath, maxWritableSize, protected)
		default:
			b.add(v.HostPath, maxFilesSize/2, protected)
		}

		if v.Via != "" {
			b.addFirstLink(v.Via, protected)
		}
	}
}

func isOfEveryHost(hostPath string) bool {
	return rootfs.CoveredBy(hostPath, []string{"/etc/localtime", "/etc/timezone", "/usr", "/lib", "/run", "/var/run", "/proc", "/sys"})
}

// LeaveOutVolume adds a volume to LeftOut, with its path, because the name of an image's own volume is only a hash.
func (b *Bundle) LeaveOutVolume(v apijail.Volume) {
	b.LeaveOut("volume " + v.Name + " at " + v.MountPath)
}

// LeaveOut adds a phrase to LeftOut, once.
func (b *Bundle) LeaveOut(phrase string) {
	if !slices.Contains(b.LeftOut, phrase) {
		b.LeftOut = append(b.LeftOut, phrase)
	}
}

// addFirstLink adds the symlink through which a Compose file names a directory.
func (b *Bundle) addFirstLink(via string, protected []string) {
	if links := rootfs.Follow(via).Symlinks; len(links) > 0 {
		b.add(links[0], maxWritableSize, protected)
	}
}

// add adds a file, or a directory with all its content or with none. It skips a missing file, and what has a backup of
// its own.
func (b *Bundle) add(file string, limit int64, protected []string) {
	if rootfs.CoveredBy(file, protected) {
		return
	}

	if !rootfs.Within(file, b.Directory) {
		b.LeaveOut(file)
		return
	}

	known := map[string]bool{}
	for _, earlier := range b.Files {
		known[earlier.Path] = true
	}

	skips := func(name string) bool {
		return path.Base(name) == ".git" || slices.Contains(protected, path.Join(b.Directory, name))
	}

	found, err := readTree(b.Directory, path.Join(".", strings.TrimPrefix(file, b.Directory)), min(limit, b.room()), skips)

	switch {
	case errors.Is(err, errTooLarge):
		b.LeaveOut(file + " (too large without a backup in x-keel.binds)")
	case err != nil:
		b.LeaveOut(fmt.Sprintf("%s (%v)", file, err))
	default:
		b.Files = append(b.Files, slices.DeleteFunc(found, func(f File) bool { return known[f.Path] })...)
	}
}

// IsConfiguration reports whether a directory that a jail can write to is small enough to be in a Bundle.
func IsConfiguration(dir string) bool {
	found, err := readTree(dir, ".", maxWritableSize, func(string) bool { return false })

	return err == nil && len(found) > 0
}

// readTree reads the entry name of dir, with its parents and all that is below it. It returns nothing if the entry is
// missing. A jail may be changing the files, so it reads nothing outside dir, and never waits for a FIFO.
func readTree(dir, name string, limit int64, skips func(name string) bool) ([]File, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close() //nolint:errcheck // read-only

	if _, err := root.Lstat(name); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	r := treeReader{root: root, left: limit, skips: skips}

	var parents []string
	for parent := name; parent != "."; {
		parent = path.Dir(parent)
		parents = append(parents, parent)
	}

	for _, parent := range slices.Backward(parents) {
		// The target of a symlink is added under its own path.
		if info, err := r.readEntry(parent); err != nil || !info.IsDir() {
			return r.files, err
		}
	}

	err = r.readAll(name)

	return r.files, err
}

type treeReader struct {
	root  *os.Root
	left  int64
	skips func(name string) bool
	files []File
}

func (r *treeReader) readAll(name string) error {
	info, err := r.readEntry(name)
	if err != nil || !info.IsDir() {
		return err
	}

	dir, err := volumefs.OpenListed(r.root, name, info)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // read-only

	children, err := dir.Readdirnames(int(r.left/entrySize) + 1)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if int64(len(children)) > r.left/entrySize {
		return errTooLarge
	}

	for _, child := range slices.Sorted(slices.Values(children)) {
		child = path.Join(name, child)
		if r.skips(child) {
			continue
		}

		if err := r.readAll(child); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}

// readEntry adds one entry, unless it is a special file.
func (r *treeReader) readEntry(name string) (fs.FileInfo, error) {
	info, err := r.root.Lstat(name)
	if err != nil {
		return nil, err
	}

	file := File{Path: name, Mode: info.Mode() & (fs.ModeType | fs.ModePerm)}
	file.UID, file.GID = volumefs.OwnerOf(info)

	switch info.Mode().Type() {
	case fs.ModeDir:
	case fs.ModeSymlink:
		var target string

		target, err = r.root.Readlink(name)
		file.Content = []byte(target)
	case 0:
		file.Content, err = r.readContent(name, info)
	default:
		return info, nil
	}

	r.left -= entrySize + int64(len(file.Content))

	switch {
	case err != nil:
		return nil, err
	case r.left < 0:
		return nil, errTooLarge
	}

	r.files = append(r.files, file)

	return info, nil
}

func (r *treeReader) readContent(name string, listed fs.FileInfo) ([]byte, error) {
	if listed.Size() > r.left {
		return nil, errTooLarge
	}

	file, err := volumefs.OpenListed(r.root, name, listed)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only

	return io.ReadAll(io.LimitReader(file, r.left+1))
}
