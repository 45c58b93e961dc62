package volumefs

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/tlspu/keel/core/host"
)

const (
	// settleTime is the age from which a change time proves that a file is unchanged. A younger file could
	// change again within the same tick of the file system's clock, which is a second at most.
	settleTime = 1100 * time.Millisecond

	// maxIndexedFiles limits the memory of an Index to about 10 MB.
	maxIndexedFiles = 250_000
)

// errUncertain ends a walk.
var errUncertain = errors.New("a change may not show")

// An Index records the metadata of a volume's files at the time of a snapshot. restic skips a file whose size and
// modification time are unchanged, but a jail can change a file and keep both. Comparing the indexes of two snapshots
// shows whether that has happened; see [Index.RevealsChanges].
//
// The fields are exported only so that it can be sent to another process.
type Index struct {
	Dir   string
	Seed  string
	Files map[uint64]uint64 // the hashes of what is hidden, or unsettled, by the hash of what is visible
	Began time.Time
}

// unsettled stands for a file whose content in the snapshot is not known.
const unsettled = 0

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

// BeginIndex is called before a snapshot, and End after it. previous is the index to compare with later, or nil.
// It returns nil if the directory has too many files, cannot be read, or is on a file system that does not record
// every change.
func BeginIndex(ctx context.Context, dir string, previous *Index) *Index {
	if !tracksChanges(dir) {
		return nil
	}

	i := &Index{Dir: dir, Seed: rand.Text(), Files: map[uint64]uint64{}, Began: fileClock()}
	if previous != nil {
		i.Seed = previous.Seed
	}

	return i.count(ctx, func(_, current uint64) uint64 { return current })
}

// End completes an index once the snapshot has been taken. Like i, the result may be nil.
func (i *Index) End(ctx context.Context) *Index {
	if i == nil {
		return nil
	}

	return i.count(ctx, func(before, current uint64) uint64 {
		if before != current {
			return unsettled
		}

		return current
	})
}

// count sets the entry of each file to what merge returns. It returns i, or nil after an error.
func (i *Index) count(ctx context.Context, merge func(before, current uint64) uint64) *Index {
	earliest := i.Began.Add(-settleTime).UnixNano()

	err := walkFiles(ctx, i.Dir, func(seen visible, unseen hidden) error {
		if len(i.Files) > maxIndexedFiles {
			return errUncertain
		}

		key := i.hash(seen)
		i.Files[key] = merge(i.Files[key], i.hash(unseen))

		if seen.modified >= earliest && seen.modified <= fileClock().Add(settleTime).UnixNano() {
			i.Files[key] = unsettled // it may be written again within the same tick
		}

		return nil
	})
	if err != nil {
		return nil
	}

	return i
}

// hash has a seed, so that a jail cannot make two files collide.
func (i *Index) hash(value any) uint64 {
	sum := sha256.Sum256(fmt.Append([]byte(i.Seed), value))

	return binary.BigEndian.Uint64(sum[:])
}

// RevealsChanges reports whether each file that differs between the snapshots of two indexes has another size or
// modification time. Both may be nil.
func (i *Index) RevealsChanges(next *Index) bool {
	if i == nil || next == nil || i.Seed != next.Seed {
		return false
	}

	for key, after := range next.Files {
		before, looksTheSame := i.Files[key]
		if looksTheSame && (before == unsettled || before != after) {
			return false
		}
	}

	return true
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

	return WalkLive(root, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return errors.Join(err, ctx.Err())
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}

		id, _ := identify(info)
		seen := visible{path: path, size: info.Size(), modified: info.ModTime().UnixNano()}

		return visit(seen, hidden{inode: id.inode, changed: host.ChangeTime(info).UnixNano()})
	})
}
