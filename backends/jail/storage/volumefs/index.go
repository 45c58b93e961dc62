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
	// settleTime is how old a file's timestamp must be before an equal timestamp proves that the file is unchanged. A
	// younger file could change again within the same tick of the file system's clock. A tick is at most a second.
	settleTime = 1100 * time.Millisecond

	// maxIndexedFiles limits the memory of an Index to about 10 MB.
	maxIndexedFiles = 250_000
)

// errUncertain aborts the walk of a volume that has too many files for an Index.
var errUncertain = errors.New("the index may miss a change to the volume")

// An Index records the metadata of a volume's files at the time of a snapshot. restic skips a file whose size and
// modification time are unchanged, but a jail can change a file and keep both. Comparing the indexes of two snapshots
// shows whether that has happened; see [Index.RevealsChanges].
//
// The fields are exported only so that an Index can be sent to another process.
type Index struct {
	Dir   string
	Seed  string
	Files map[uint64]uint64 // hash of a file's visible metadata to the hash of its hidden metadata, or unsettled
	Began time.Time
}

// unsettled is the value in Index.Files for a file that may have changed around the time of the snapshot, so that its
// content in the snapshot is unknown.
const unsettled = 0

// visible is the metadata that a snapshot preserves, and that restic compares to detect changes.
type visible struct {
	path     string
	size     int64
	modified int64
}

// hidden is the metadata that restic does not compare. It changes whenever the file does, and a jail cannot reset it.
type hidden struct {
	inode   uint64
	changed int64
}

// BeginIndex starts an index of dir. Call it before taking a snapshot, and call [Index.End] afterwards. Pass the
// previous index, with which the new index will be compared, or nil if there is none. BeginIndex returns nil if the
// directory has too many files, cannot be read, or is on a file system that does not record every change.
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

// End completes an index of file metadata that BeginIndex started before a snapshot. Call it after
// the snapshot. Files that changed between the two calls are marked as unknown, because the
// snapshot may have either state. End returns nil if i is nil, or if the directory cannot be
// scanned.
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

// count scans the indexed directory, and stores a hash of each file's metadata in i.Files. merge
// gets the file's hashes from the previous scan and from this one, and returns the value to store.
// count returns i, or nil after an error.
func (i *Index) count(ctx context.Context, merge func(before, current uint64) uint64) *Index {
	earliest := i.Began.Add(-settleTime).UnixNano()

	err := walkFiles(ctx, i.Dir, func(seen visible, unseen hidden) error {
		if len(i.Files) > maxIndexedFiles {
			return errUncertain
		}

		key := i.hash(seen)
		i.Files[key] = merge(i.Files[key], i.hash(unseen))

		if seen.modified >= earliest && seen.modified <= fileClock().Add(settleTime).UnixNano() {
			i.Files[key] = unsettled // the file may be written again within the same tick
		}

		return nil
	})
	if err != nil {
		return nil
	}

	return i
}

// hash returns a hash of value. The random seed keeps a jail from constructing two files with the same hash.
func (i *Index) hash(value any) uint64 {
	sum := sha256.Sum256(fmt.Append([]byte(i.Seed), value))

	return binary.BigEndian.Uint64(sum[:])
}

// RevealsChanges reports whether restic would notice every change between the snapshot of this index and the snapshot
// of the next index. That is the case if each changed file also has a different size or modification time. It returns
// false if either index is nil.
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

// fileClock returns the timestamp that a file would get if it were written now.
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
