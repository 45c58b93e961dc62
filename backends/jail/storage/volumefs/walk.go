package volumefs

import (
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// WalkLive is like fs.WalkDir, but is safe for files that a jail may be changing. It never leaves the root. It returns
// ErrOverLimit for a path that is too long.
func WalkLive(root *os.Root, start string, visit fs.WalkDirFunc) error {
	return fs.WalkDir(liveFS{FS: root.FS(), root: root}, start, func(name string, entry fs.DirEntry, err error) error {
		if err := checkName(name); err != nil {
			return err
		}

		return visit(name, entry, err)
	})
}

// A liveFS is like the fs.FS of an os.Root, with two differences. It accepts names that are not UTF-8, and it does not
// block forever if a FIFO has just replaced a directory.
type liveFS struct {
	fs.FS

	root *os.Root
}

func (l liveFS) Stat(name string) (fs.FileInfo, error) { return l.root.Stat(name) }

func (l liveFS) ReadDir(name string) ([]fs.DirEntry, error) {
	dir, err := l.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close() //nolint:errcheck // read-only

	entries, err := dir.ReadDir(-1)
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })

	return entries, err
}
