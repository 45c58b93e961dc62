package volumefs

import (
	"context"
	"errors"
	"hash/maphash"
	"io/fs"
	"os"
	"time"
)

const (
	// settleTime is the age from which a change time proves that a file is unchanged. A younger file could
	// change again within the same tick of the file system's clock, which is a second at most.
	settleTime = 1100 * time.Millisecond

	// maxCensusFiles limits the memory of a Census to about 10 MB.
	maxCensusFiles = 250_000
)

// errUncertain ends a walk.
var errUncertain = errors.New("a change may not show")

// A Census describes the files of a directory at the time of a snapshot. It can tell later whether sizes and
// modification times reveal all changes since then. They need not, because a jail can set them, and the
// copy in a snapshot has neither the inode nor the change time of its original.
type Census struct {
	seed  maphash.Seed
	files map[uint64]uint64 // the hashes of what is hidden, by the hash of what is visible

	// The snapshot was taken between these.
	began time.Time
	ended time.Time
}

// visible is what a copy has in common with its original.
type visible struct {
	path     string
	size     int64
	modified int64
}

// hidden is what changes with every file, whatever a jail does.
type hidden struct {
	inode   uint64
	changed int64
}

// BeginCensus is called before a snapshot, and End after it. It returns nil if the directory has too many files,
// cannot be read, or is on a file system that does not record every change.
func BeginCensus(ctx context.Context, dir string) *Census {
	if !tracksChanges(dir) {
		return nil
	}

	c := &Census{seed: maphash.MakeSeed(), files: map[uint64]uint64{}, began: fileClock()}

	err := walkFiles(ctx, dir, func(seen visible, unseen hidden) error {
		if len(c.files) >= maxCensusFiles {
			return errUncertain
		}

		c.files[maphash.Comparable(c.seed, seen)] = maphash.Comparable(c.seed, unseen)

		return nil
	})
	if err != nil {
		return nil
	}

	return c
}

// End notes that the snapshot has been taken. c may be nil.
func (c *Census) End() {
	if c != nil {
		c.ended = fileClock()
	}
}

// RevealsChanges reports whether each file that has changed since the snapshot has another size or modification
// time than it has there. Call it after the next snapshot. c may be nil.
func (c *Census) RevealsChanges(ctx context.Context, dir string) bool {
	if c == nil {
		return false
	}

	earliest := c.began.Add(-settleTime).UnixNano()
	latest := c.ended.Add(settleTime).UnixNano()

	err := walkFiles(ctx, dir, func(seen visible, unseen hidden) error {
		before, looksTheSame := c.files[maphash.Comparable(c.seed, seen)]

		isDisguised := looksTheSame && before != maphash.Comparable(c.seed, unseen)
		wasBeingWritten := seen.modified >= earliest && seen.modified <= latest

		if isDisguised || wasBeingWritten {
			return errUncertain
		}

		return nil
	})

	return err == nil
}

// fileClock returns the time that a file would get.
func fileClock() time.Time {
	return time.Now() //nolint:forbidigo // the kernel sets the times of files from the real clock
}

// walkFiles visits the regular files below a directory, which may be changing.
func walkFiles(ctx context.Context, dir string, visit func(visible, hidden) error) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // read-only

	return fs.WalkDir(root.FS(), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return errors.Join(err, ctx.Err())
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}

		id, _ := identify(info)
		seen := visible{path: path, size: info.Size(), modified: info.ModTime().UnixNano()}

		return visit(seen, hidden{inode: id.inode, changed: changeTime(info)})
	})
}
