package volume

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/statefile"
)

// A Move describes a transfer of volumes between two nodes, of which this host is the source or the target.
type Move struct {
	ID      string
	Volumes []string
	Peer    string // the other node

	// See clusterapi.Transfer.
	Epoch            uint64
	DiscardSnapshots bool
}

// Moves sends volumes to another node, or receives them, when the control plane moves a jail with its data. Each step
// may be repeated.
type Moves struct {
	store     *store
	guard     *Guard
	snapshots *snapshotter
	catalog   *Catalog
}

// CheckSnapshots refuses a move if a volume has snapshots that only an operator may delete, unless the move has
// DiscardSnapshots set. Snapshots are not transferred, so the move would destroy them.
func (m *Moves) CheckSnapshots(ctx context.Context, move Move) error {
	if move.DiscardSnapshots {
		return nil
	}

	all, err := m.snapshots.list(ctx)

	for _, volume := range move.Volumes {
		for _, snapshot := range all.of(volume) {
			if isPermanent(snapshot) {
				return jailapi.Conflict.Errorf("the snapshots of volume %s, such as %s, would be lost: save what you need "+
					"with keel volume export --snapshot, and add --discard-snapshots", volume, snapshot.Name)
			}
		}
	}

	return err
}

// Send streams a volume to another node while its jails keep running. It writes one line of
// metadata, followed by the output of volumefs.Send. Close fenced once [Moves.Fence] has ensured
// that no jail writes any more. Send then transfers the remaining changes and returns.
//
// Send needs no disk space on this host. Snapshots, restores and backups of the volume are refused
// meanwhile.
func (m *Moves) Send(ctx context.Context, volume string, to io.Writer, fenced <-chan struct{}) error {
	return m.snapshots.with(ctx, sending(), []string{volume}, func(ctx context.Context, _ *volumeClaim) error {
		exists, err := m.store.hasVolume(ctx, volume)
		if err != nil {
			return err
		}

		if !exists {
			return noVolume(volume)
		}

		drv := m.store.Driver
		dataset := Dataset(m.store.Pool, volume)

		// This mounts an existing dataset, whose directory would otherwise look empty.
		if err := drv.Datasets.Create(ctx, dataset, 0, nil); err != nil {
			return err
		}

		current, err := m.store.identify(ctx, volume)
		if err := errors.Join(err, current.CheckCurrent(volume), checkComplete(volume, current)); err != nil {
			return err
		}

		if err := json.NewEncoder(to).Encode(current); err != nil {
			return err
		}

		return m.store.withContent(ctx, dataset, func(dir string) error { return filework.Send(ctx, dir, to, fenced) })
	})
}

// Receive creates a volume from the output of [Moves.Send], which it reads from the stream that the connect function
// returns. The volume is locked (fenced) against use by jails until [Moves.Keep] is called. It only appears once it is
// complete and on the disk. If an earlier call for the same move has already created the volume, Receive does nothing.
// See volumefs.ReceiveOptions for the caughtUp callback.
func (m *Moves) Receive(
	ctx context.Context, move Move, volume string, connect func(context.Context) (io.ReadCloser, error), caughtUp func(),
) error {
	return m.snapshots.with(ctx, receiving(), []string{volume}, func(ctx context.Context, claim *volumeClaim) error {
		complete, err := m.prepareReception(ctx, move, volume)
		if err != nil || complete {
			return err
		}

		claim.endReservations() // the fence now keeps jails from starting, and gives the reason

		stream, err := connect(ctx)
		if err != nil {
			return err
		}
		defer stream.Close() //nolint:errcheck // read-only
		defer m.store.Jails.DatasetsChanged()

		return m.receive(ctx, move, volume, stream, caughtUp)
	})
}

// prepareReception writes a lock file for a volume that is about to arrive from another node, so
// that no jail starts on it too early. It returns true if this move has already delivered the
// volume, and fails if an unrelated volume has the same name.
func (m *Moves) prepareReception(ctx context.Context, move Move, volume string) (complete bool, err error) {
	if err := apijail.CheckName(volume); err != nil {
		return false, noVolume(volume)
	}

	exists, listErr := m.store.hasVolume(ctx, volume)
	record, fenceErr := m.store.records().loadFence(volume)

	err = errors.Join(listErr, fenceErr)
	switch {
	case err != nil:
		return false, err
	case exists && record.Move == move.ID:
		return true, nil
	case exists:
		return false, driver.ErrExists.Withf("the destination node has another volume %s: "+
			"remove that volume with keel volume rm VOLUME --node NODE",
			volume)
	}

	return false, m.store.records().saveFence(ctx, volume, fence{Move: move.ID, Peer: move.Peer})
}

func (m *Moves) receive(ctx context.Context, move Move, volume string, stream io.Reader, caughtUp func()) error {
	free, err := m.store.Driver.Datasets.Free(ctx)
	if err != nil {
		return err
	}

	buffered := bufio.NewReaderSize(stream, statefile.DefaultMaxSize)

	line, err := buffered.ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("the transfer has broken off: %w", err)
	}

	var sent metadata.Volume
	if json.Unmarshal(line, &sent) != nil || !sent.IsValid() || sent.Epoch >= move.Epoch {
		return fmt.Errorf("node %s has sent no identity below epoch %d, so its copy of the volume cannot be accepted: see keel volume copies %s", move.Peer, move.Epoch, volume)
	}

	next := sent.Successor(move.Epoch, m.store.Now())
	next.Pending = true
	next.Plan.Local = false // another node must not choose a Secret of this host

	// The quota is set later, when the volume's jail starts.
	received, err := m.store.create(ctx, volume, 0, func(dir string) (metadata.Volume, error) {
		return next, filework.Receive(ctx, buffered, dir, free-storage.MinFreeSpace, caughtUp)
	})
	if err != nil {
		return err
	}

	if !received {
		return errors.Join(m.store.records().removeFence(volume),
			driver.ErrExists.Withf("another volume %s was created during the transfer", volume))
	}

	return nil
}
