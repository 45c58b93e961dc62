package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/imagefs"
)

// A budget tracks how much disk space one image may still use while it is unpacked. It is safe for concurrent use.
type budget struct {
	left     atomic.Int64 // bytes
	exceeded error
}

// newBudget returns the budget for one image: Options.MaxSize, or less if the disk is short of space. It keeps
// storage.MinFreeSpace free. The elsewhere argument reserves more bytes for data that is not charged to the budget,
// such as downloads.
func (s *Store) newBudget(ctx context.Context, elsewhere int64) (*budget, error) {
	free, err := s.o.Driver.Datasets.Free(ctx)
	available := free - storage.MinFreeSpace - elsewhere

	b := &budget{}
	b.left.Store(min(available, s.o.MaxSize))

	if available < s.o.MaxSize {
		b.exceeded = fmt.Errorf("%w: %d MiB are free, and %d MiB must stay free: run keel image prune, or remove volumes",
			driver.ErrNoSpace, free>>20, storage.MinFreeSpace>>20)
	} else {
		b.exceeded = fmt.Errorf("the image unpacks to more than %d MiB: raise the agent's --max-image-size if that is expected",
			s.o.MaxSize>>20)
	}

	return b, err
}

// unpack extracts an archive in a confined child process, and charges the extracted size to the budget. Every archive
// of an image is extracted by this method, whether the image was pulled or imported.
func (b *budget) unpack(ctx context.Context, from io.Reader, to imagefs.Archive) error {
	to.MaxSize = b.left.Load()

	err := filework.Unpack(ctx, from, to, b.spend)
	if errors.Is(err, imagefs.ErrTooLarge) {
		return b.exceeded
	}

	return err
}

func (b *budget) spend(size int64) error {
	if b.left.Add(-size) < 0 {
		return b.exceeded
	}

	return nil
}
