package volumefs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// PathOf returns a path that leads to an open directory, even if the directory is renamed or replaced by a symlink.
func PathOf(dir *os.File) string { return fmt.Sprintf("/proc/self/fd/%d/.", dir.Fd()) }

// CheckRefill returns storage.ErrNoSpace if the disk has too little space for [Refill].
func CheckRefill(ctx context.Context, dir, from string) error {
	m := &Mirror{trees: []Pair{{From: from, To: dir + "/any"}}}

	freed, err := m.measure(ctx, dir)
	if err != nil {
		return err
	}

	needed, err := m.measure(ctx, from)
	if err != nil {
		return err
	}

	return m.checkSpace(needed - freed)
}

// Refill replaces the content of dir with a copy of the source directory, which is the from argument. It keeps dir
// itself, because dir may be a mount point. Refill is safe even if other users have access to dir. If Refill is
// interrupted, the caller must repeat it. It does not sync the files to the disk.
func Refill(ctx context.Context, dir, from string) error {
	if err := Clear(dir); err != nil {
		return err
	}

	// A Mirror writes by path, so it needs a place where nobody can plant a symlink.
	stagingPath := dir + "/.keel-restore-" + rand.Text()
	if err := os.Mkdir(stagingPath, 0o700); err != nil {
		return err
	}

	staging, err := openPrivate(stagingPath)
	if err != nil {
		return err
	}
	defer staging.Close() //nolint:errcheck // read-only

	if err := copyThrough(ctx, from, PathOf(staging)+"/content", dir); err != nil {
		return err
	}

	if err := os.Remove(stagingPath); err != nil {
		return err
	}

	original, err := os.Open(from)
	if err != nil {
		return err
	}
	defer original.Close() //nolint:errcheck // read-only

	var st unix.Stat_t
	if err := unix.Fstat(int(original.Fd()), &st); err != nil {
		return err
	}

	return copyAttributes(original, dir, &st)
}

// openPrivate opens a directory, and fails if any other user has access to it.
func openPrivate(path string) (*os.File, error) {
	dir, err := os.OpenFile(path, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}

	var st unix.Stat_t

	err = unix.Fstat(int(dir.Fd()), &st)
	if err != nil || int(st.Uid) != os.Geteuid() || st.Mode&0o077 != 0 {
		return nil, errors.Join(errors.New("other users have access to the directory for the copy"), err, dir.Close())
	}

	return dir, nil
}

// copyThrough copies a source directory to a private path, and then moves the copied entries into the destination
// directory.
func copyThrough(ctx context.Context, from, private, to string) error {
	mirror, err := NewMirror(ctx, []Pair{{From: from, To: private}}, 0)
	if err != nil {
		return err
	}

	if err := mirror.Finish(ctx); err != nil {
		return err
	}

	entries, err := os.ReadDir(private)
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if err := os.Rename(private+"/"+entry.Name(), to+"/"+entry.Name()); err != nil {
			return err
		}
	}

	return os.Remove(private)
}
