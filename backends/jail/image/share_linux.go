package image

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// minSharedSize leaves out configuration files, which programs such as cron refuse if they have several links.
const minSharedSize = 32 << 10

// shareFiles replaces the large files of a new image by hard links to the same files of another image, so that
// they take space on the disk and in memory once. No jail writes to an image. It is best effort.
func shareFiles(ctx context.Context, dir, otherDir string) {
	image, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer image.Close() //nolint:errcheck // only a handle

	other, err := os.OpenRoot(otherDir)
	if err != nil {
		return
	}
	defer other.Close() //nolint:errcheck // only a handle

	_ = fs.WalkDir(image.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			_ = shareFile(image, other, name) // the file stays as it is
		}

		return ctx.Err()
	})
}

func shareFile(image, other *os.Root, name string) error {
	mine, err := image.Lstat(name)
	if err != nil || mine.Size() < minSharedSize || mine.Sys().(*syscall.Stat_t).Nlink > 1 {
		return err
	}

	its, err := other.Lstat(name)
	if err != nil || !sameAttributes(mine, its) {
		return err
	}

	if same, err := sameContent(image, other, name); !same {
		return err
	}

	return replaceByLink(image, other, name)
}

func sameAttributes(a, b fs.FileInfo) bool {
	x := a.Sys().(*syscall.Stat_t)
	y := b.Sys().(*syscall.Stat_t)

	return x.Size == y.Size && x.Mode == y.Mode && x.Uid == y.Uid && x.Gid == y.Gid && x.Mtim == y.Mtim
}

// sameContent is false for files with extended attributes, such as capabilities.
func sameContent(image, other *os.Root, name string) (bool, error) {
	mine, err := digestOf(image, name)
	if mine == nil {
		return false, err
	}

	its, err := digestOf(other, name)

	return bytes.Equal(mine, its), err
}

// digestOf returns nil for a file with extended attributes other than the host's SELinux label.
func digestOf(root *os.Root, name string) ([]byte, error) {
	file, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only

	const label = "security.selinux\x00"

	names := make([]byte, len(label))

	size, err := unix.Flistxattr(int(file.Fd()), names)
	if err != nil || (size > 0 && string(names) != label) {
		return nil, err
	}

	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return nil, err
	}

	return sum.Sum(nil), nil
}

// replaceByLink keeps the time of the directory, by which caches such as fontconfig's detect changes.
func replaceByLink(image, other *os.Root, name string) error {
	from, err := other.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer from.Close() //nolint:errcheck // read-only

	to, err := image.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer to.Close() //nolint:errcheck // read-only

	before, err := to.Stat()
	if err != nil {
		return err
	}

	temporary := rand.Text()
	if err := unix.Linkat(int(from.Fd()), path.Base(name), int(to.Fd()), temporary, 0); err != nil {
		return err
	}

	if err := unix.Renameat(int(to.Fd()), temporary, int(to.Fd()), path.Base(name)); err != nil {
		_ = unix.Unlinkat(int(to.Fd()), temporary, 0) // err is the better explanation
		return err
	}

	return image.Chtimes(path.Dir(name), time.Time{}, before.ModTime())
}
