package volume

import (
	"context"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// A recordFiles stores two facts about volumes: whether a move has locked (fenced) a volume, and which version of a
// deleted jail last used it. They are private, synced files in the top directory of a tree.
type recordFiles struct{ files *host.Tree }

const fenceSuffix = ".fence.json"

// A fence is a lock file that keeps jails from starting on a volume while the volume moves between
// nodes. The source node has one because its data becomes obsolete. The target node has one until
// the move is complete. A move only ever deletes a volume that has that move's fence.
type fence struct {
	Move string `json:"move"` // the ID of the move
	Peer string `json:"peer"` // the node with the other copy
}

func fenceFormat() statefile.Format { return statefile.Format{Version: 1} }

// loadFence returns the lock (fence) with which a move keeps jails from starting on a volume, or the zero value if
// there is none.
func (r recordFiles) loadFence(volume string) (fence, error) {
	var record fence

	err := fenceFormat().Load(r.files, volume+fenceSuffix, &record)
	if statefile.IsMissing(err) {
		return fence{}, nil
	}

	return record, err
}

func (r recordFiles) saveFence(ctx context.Context, volume string, record fence) error {
	return storage.Ballast{Files: r.files}.Use(func() error {
		return fenceFormat().Save(ctx, r.files, volume+fenceSuffix, record, host.Attr{Private: true})
	})
}

func (r recordFiles) removeFence(volume string) error {
	return fenceFormat().Remove(r.files, volume+fenceSuffix)
}

// checkUnfenced returns ErrBusy if a move between nodes has locked (fenced) the volume against use by jails.
func (r recordFiles) checkUnfenced(volume string) error {
	record, err := r.loadFence(volume)
	if err != nil || record.Move == "" {
		return err
	}

	return driver.ErrBusy.Withf("this copy of volume %s is part of a move, and node %s may have a newer copy: wait "+
		"for the move to finish; to use this copy and lose what was written on that node, run keel volume promote %[1]s",
		volume, record.Peer)
}

// fillBallast reserves some disk space in filler files, so that a volume can still be moved away
// after a jail has filled the disk; see storage.Ballast. It does nothing if the host enforces
// quotas, or if free space is already scarce.
func (s *store) fillBallast(ctx context.Context) {
	if s.Driver.QuotaNotEnforced == "" {
		return
	}

	if free, _ := s.Driver.Datasets.Free(ctx); free > storage.MinFreeSpace {
		_ = storage.Ballast{Files: s.Files}.Fill(ctx) // the next round tries again
	}
}
