package volumefs

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// chunkSize is the number of bytes that are copied between two checks of the deadline and the free space.
const chunkSize = 16 << 20

func (r *round) copyFile(ctx context.Context, parent int, name, to string, st *unix.Stat_t) error {
	from, err := open(parent, name, st)
	if err != nil {
		return err
	}
	defer from.Close() //nolint:errcheck // read-only

	if r.live {
		if err := flush(from); err != nil {
			return &fs.PathError{Op: "flush", Path: name, Err: err}
		}
	}

	file, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	// Fall back to copyData if the reflink fails. btrfs refuses to reflink a file that has copy-on-write disabled.
	// Before Linux 5.18, the ioctl also fails across two mounts, but copy_file_range(2) in copyData then still makes a
	// reflink.
	if !r.reflinks || unix.IoctlFileClone(int(file.Fd()), int(from.Fd())) != nil {
		err = r.copyData(ctx, from, file, st.Size)
	}

	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}

	r.copied += st.Blocks * blockUnit

	return copyAttributes(from, to, st)
}

// copyData copies the first size bytes of a file, and skips its holes. Seeking for holes also waits
// for a write in progress to finish, so the copy includes every write that began before the caller
// read the file's metadata.
func (r *round) copyData(ctx context.Context, from, to *os.File, size int64) error {
	for offset := int64(0); offset < size; {
		start, end, err := nextData(from, offset)
		if errors.Is(err, unix.ENXIO) {
			break // only a hole follows
		}

		if err != nil {
			return err
		}

		// The file may have shrunk between the two seeks in nextData. The loop must advance anyway.
		end = max(min(end, size), start+1)

		for offset = start; offset < end; offset += min(end-offset, chunkSize) {
			if err := r.copyChunk(ctx, from, to, offset, min(end-offset, chunkSize)); err != nil {
				return err
			}
		}
	}

	return to.Truncate(size)
}

// nextData returns the first range at or after offset that is not a hole.
func nextData(file *os.File, offset int64) (start, end int64, err error) {
	start, err = file.Seek(offset, unix.SEEK_DATA)
	if err != nil {
		return 0, 0, err
	}

	end, err = file.Seek(start, unix.SEEK_HOLE)

	return start, end, err
}

func (r *round) copyChunk(ctx context.Context, from, to *os.File, offset, length int64) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	if err := r.charge(length); err != nil {
		return err
	}

	for _, file := range []*os.File{from, to} {
		if _, err := file.Seek(offset, io.SeekStart); err != nil {
			return err
		}
	}

	_, err := io.CopyN(to, from, length)
	if errors.Is(err, io.EOF) {
		return errChanged
	}

	return err
}

// copyAttributes gives a copy the owner, extended attributes, mode and times of its original. Pass a nil file if the
// original cannot be opened, as with a symlink. The extended attributes are then not copied.
func copyAttributes(from *os.File, to string, st *unix.Stat_t) error {
	// Change the owner first, because chown clears the setuid bit and the capabilities.
	if err := os.Lchown(to, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}

	if st.Mode&unix.S_IFMT != unix.S_IFLNK {
		if err := copyXattrs(from, to); err != nil {
			return &fs.PathError{Op: "copy the extended attributes to", Path: to, Err: err}
		}

		if err := unix.Chmod(to, st.Mode&^unix.S_IFMT); err != nil {
			return &fs.PathError{Op: "chmod", Path: to, Err: err}
		}
	}

	return unix.UtimesNanoAt(unix.AT_FDCWD, to, []unix.Timespec{st.Atim, st.Mtim}, unix.AT_SYMLINK_NOFOLLOW)
}

// copyXattrs replaces the extended attributes of a copy with those of its original. It removes the existing attributes
// first, because a new copy inherits the default ACL of its directory.
func copyXattrs(from *os.File, to string) error {
	inherited, err := listXattrs(to)
	if err != nil {
		return err
	}

	for _, name := range inherited {
		if name == "security.selinux" {
			continue // the label can be replaced, but not removed
		}

		if err := unix.Lremovexattr(to, name); err != nil {
			return err
		}
	}

	if from == nil {
		return nil
	}

	names, err := listFileXattrs(from)
	if err != nil {
		return err
	}

	for _, name := range names {
		value, err := getFileXattr(from, name)
		if err != nil {
			return err
		}

		if err := unix.Lsetxattr(to, name, value, 0); err != nil {
			return err
		}
	}

	return nil
}

// splitNames splits the result of listxattr(2) into names. It omits the trusted.SGI_ACL_ names, under which XFS shows
// each ACL to root a second time.
func splitNames(list []byte) []string {
	names := strings.FieldsFunc(string(list), func(r rune) bool { return r == 0 })

	return slices.DeleteFunc(names, func(name string) bool {
		return strings.HasPrefix(name, "trusted.SGI_ACL_")
	})
}
