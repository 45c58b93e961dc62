package volumefs

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/api/jailapi"
)

// ErrOverLimit is matched by the error for files that would take too much time or memory to copy.
var ErrOverLimit = jailapi.NewError(jailapi.Conflict, "the files exceed a limit")

const (
	// maxName limits the length of a path in a volume, in bytes. It leaves room to prefix the directory of a copy.
	maxName = unix.PathMax - 256

	// freeHoles is the total size of holes that is always allowed, however little data a volume has. Holes are limited
	// because an export or a backup has to read them as zeros.
	freeHoles = 16 << 30

	// blockUnit is the unit of st_blocks.
	blockUnit = 512
)

// checkName returns ErrOverLimit if a path in a volume is too long.
func checkName(name string) error {
	if len(name) > maxName {
		return ErrOverLimit.Withf("the path %.100q... is longer than %d bytes: remove or shorten it", name, maxName)
	}

	return nil
}

// A Survey is the result of [Examine]: the size of a directory, and any files in it that a backup or an archive could
// not restore.
type Survey struct {
	// Data and Holes are in bytes. A file with several hard links is counted once.
	Data  int64
	Holes int64

	// Each of these fields is the path of one file with that problem, or "" if there is none.
	BinaryLink string // a symlink whose target is not UTF-8
	OddXattr   string // has an attribute whose name is not UTF-8, or is of a security module other than SELinux
	ManyLinks  string // has hard links; reading all links would take far longer than reading the data once
}

// Examine measures a directory, and looks for files that a backup could not restore. It skips files that are
// deleted meanwhile. Examine returns ErrOverLimit if a path is too long, or if the holes would take far longer to read
// than the data.
//
// The holes may amount to 16 GiB plus 64 times the data. The same limit applies to the data behind additional hard
// links, which a backup reads once for each link; see [Survey.ManyLinks].
func Examine(ctx context.Context, dir string) (Survey, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Survey{}, err
	}
	defer root.Close() //nolint:errcheck // read-only

	s := surveyor{dir: dir, seen: map[fileID]bool{}}

	err = WalkLive(root, ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil {
			err = s.add(name)
		}

		if errors.Is(err, fs.ErrNotExist) && name != "." {
			err = nil
		}

		return errors.Join(err, ctx.Err())
	})

	if err == nil && s.zeros > freeHoles+maxSparseness*float64(s.Data) {
		err = ErrOverLimit.Withf("sparse files such as %.200q have %.0f GiB of holes, which would have to be read: "+
			"truncate the files, or keep them in another volume", s.sparsest, s.zeros/(1<<30))
	}

	if s.repeated > freeHoles+maxSparseness*float64(s.Data) {
		s.ManyLinks = s.lastLink
	}

	return s.Survey, err
}

type surveyor struct {
	Survey

	dir  string
	seen map[fileID]bool // the files with hard links that were already counted

	zeros     float64 // bytes in holes, counted for every hard link; an int64 could overflow
	sparsest  string
	mostHoles int64

	repeated float64 // bytes of data that are read again through further hard links
	lastLink string
}

func (s *surveyor) add(name string) error {
	file := s.dir + "/" + name

	info, err := os.Lstat(file)
	if err != nil {
		return err
	}

	s.Data += entryCost

	switch info.Mode().Type() {
	case fs.ModeSymlink:
		target, err := os.Readlink(file)
		if !utf8.ValidString(target) {
			s.BinaryLink = name
		}

		return err
	case 0:
		s.addSize(name, info)
	}

	xattrs, err := listXattrs(file)
	for _, xattr := range xattrs {
		ofModule := strings.HasPrefix(xattr, "security.") && xattr != "security.selinux" && !isPortable(xattr)
		if ofModule || !utf8.ValidString(xattr) {
			s.OddXattr = name
		}
	}

	return err
}

func (s *surveyor) addSize(name string, info fs.FileInfo) {
	holes := max(0, info.Size()-info.Sys().(*syscall.Stat_t).Blocks*blockUnit)
	s.zeros += float64(holes)

	if holes > s.mostHoles {
		s.mostHoles = holes
		s.sparsest = name
	}

	id, linked := identify(info)
	if s.seen[id] {
		s.repeated += float64(info.Size() - holes)
		s.lastLink = name
	} else {
		s.Data += info.Size() - holes
		s.Holes += holes
	}

	if linked {
		s.seen[id] = true
	}
}

// Available returns the free bytes on the file system of a directory.
func Available(dir string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)

	return int64(st.Bavail) * int64(st.Bsize), err // the types differ between systems
}

// Budget returns a function that reports how much of a disk space budget is left. The size argument is the whole budget
// in bytes. It measures the drop in free space on the file system of dir since Budget was called, so writes by other
// processes use up the budget too.
func Budget(dir string, size int64) func() (int64, error) {
	before, firstErr := Available(dir)

	return func() (int64, error) {
		now, err := Available(dir)

		return size - max(0, before-now), errors.Join(firstErr, err)
	}
}
