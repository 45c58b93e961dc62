package volume

import (
	"context"
	"errors"
	"io"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/filework"
)

// A Move is this host's view of volumes that go from one node to another.
type Move struct {
	ID      string
	Volumes []string
	Peer    string // the other node
}

// Moves carries out this host's part of moves. Each step may be repeated.
type Moves struct {
	options   *Options
	guard     *Guard
	snapshots *snapshotter
	catalog   *Catalog
}

// Send is volumefs.Send for a volume. The caller closes fenced once Fence has succeeded. It needs
// no space on this host. Snapshots, restores and backups of the volume are refused meanwhile.
func (m *Moves) Send(ctx context.Context, volume string, to io.Writer, fenced <-chan struct{}) error {
	return m.snapshots.with(ctx, sending(), []string{volume}, func(ctx context.Context, _ *volumeClaim) error {
		exists, err := m.options.hasVolume(ctx, volume)
		if err != nil {
			return err
		}

		if !exists {
			return noVolume(volume)
		}

		drv := m.options.Driver
		dataset := Dataset(m.options.Pool, volume)

		// This mounts an existing dataset, whose directory would otherwise look empty.
		if err := drv.Datasets.Create(ctx, dataset, 0, nil); err != nil {
			return err
		}

		return m.options.withContent(dataset, func(dir string) error { return filework.Send(ctx, dir, to, fenced) })
	})
}

// Receive creates a fenced volume from what Send writes to the stream that connect returns. The
// volume appears once it is complete and on the disk. If an earlier call for the move has got that far, it does
// nothing. See volumefs.Reception for caughtUp.
func (m *Moves) Receive(
	ctx context.Context, move Move, volume string, connect func(context.Context) (io.ReadCloser, error), caughtUp func(),
) error {
	return m.snapshots.with(ctx, receiving(), []string{volume}, func(ctx context.Context, claim *volumeClaim) error {
		complete, err := m.prepareReception(ctx, move, volume)
		if err != nil || complete {
			return err
		}

		claim.endReservations() // the fence keeps the jails off, and tells them why

		stream, err := connect(ctx)
		if err != nil {
			return err
		}
		defer stream.Close() //nolint:errcheck // read-only
		defer m.options.Jails.DatasetsChanged()

		return m.receive(ctx, volume, stream, caughtUp)
	})
}

// prepareReception fences the name of a volume that this host lacks, or reports that the move has brought it.
func (m *Moves) prepareReception(ctx context.Context, move Move, volume string) (complete bool, err error) {
	if err := apijail.CheckName(volume); err != nil {
		return false, noVolume(volume)
	}

	exists, listErr := m.options.hasVolume(ctx, volume)
	record, fenceErr := m.options.store().loadFence(volume)

	err = errors.Join(listErr, fenceErr)
	switch {
	case err != nil:
		return false, err
	case exists && record.Move == move.ID:
		return true, nil
	case exists:
		return false, driver.ErrExists.Withf("it has another volume %s: remove that with keel volume rm --node",
			volume)
	}

	if err := m.options.store().forgetBackup(volume); err != nil {
		return false, err
	}

	return false, m.options.store().saveFence(ctx, volume, fence{Move: move.ID, Peer: move.Peer})
}

func (m *Moves) receive(ctx context.Context, volume string, stream io.Reader, caughtUp func()) error {
	drv := m.options.Driver
	dataset := Dataset(m.options.Pool, volume)

	free, err := drv.Datasets.Free(ctx)
	if err != nil {
		return err
	}

	received := false
	fill := func(dir string) error {
		received = true
		return filework.Receive(ctx, stream, dir, free-driver.ReservedSpace, caughtUp)
	}

	// The start of its jail sets the quota.
	if err := drv.Datasets.Create(ctx, dataset, 0, fill); err != nil {
		return err
	}

	if !received {
		return errors.Join(m.options.store().removeFence(volume),
			driver.ErrExists.Withf("another volume %s has appeared meanwhile", volume))
	}

	return nil
}
