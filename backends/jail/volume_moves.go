package jail

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volumefs"
	"github.com/tlspu/keel/core/wait"
)

// A Move is this host's view of volumes that go from one node to another.
type Move struct {
	ID      string
	Volumes []string
	Peer    string // the other node
}

const (
	moveActivity = "a move"

	// movePatience is how long a move waits for another operation on its volume.
	movePatience = 30 * time.Second
)

// CheckDeparture returns why the volumes of a move, or their jails, cannot leave this host.
func (m *Manager) CheckDeparture(ctx context.Context, move Move) error {
	for _, volume := range move.Volumes {
		if err := m.options.Store.checkUnfenced(volume); err != nil {
			return err
		}
	}

	for _, record := range m.registry.records() {
		isMoving := func(volume string) bool { return slices.Contains(move.Volumes, volume) }
		if !slices.ContainsFunc(record.managedVolumes(), isMoving) {
			continue
		}

		// The other node would start the assigned version, without a trial.
		switch {
		case record.Phase == Stopped:
			return fmt.Errorf("jail %s is stopped, and would start on the other node: run keel start %[1]s first",
				record.name())
		case record.Trial != nil || record.Next != nil:
			return fmt.Errorf("jail %s is being updated: try again afterwards", record.name())
		case record.FailedUpdate != "":
			return fmt.Errorf("jail %s has taken an update back: apply a version that works first", record.name())
		}

		if err := m.options.checkRootHasNoData(ctx, record); err != nil {
			return err
		}
	}

	return nil
}

// CheckArrival returns why this host would not admit a jail, as far as that is known without its image.
func (m *Manager) CheckArrival(j *apijail.Jail) error {
	err := errors.Join(m.options.Allowed.CheckSandbox(&j.Spec), m.options.checkPorts(j.Spec.Ports))
	if err != nil {
		return fmt.Errorf("jail %s: %w", j.Metadata.Name, err)
	}

	return nil
}

// SendVolume is volumefs.Send for a volume. The caller closes fenced once FenceVolumes has succeeded. It needs
// no space on this host. Snapshots, restores and backups of the volume are refused meanwhile.
func (m *Manager) SendVolume(ctx context.Context, volume string, to io.Writer, fenced <-chan struct{}) error {
	return m.withMovingVolume(ctx, volume, func(ctx context.Context) error {
		exists, err := m.hasVolume(ctx, volume)
		if err != nil {
			return err
		}

		if !exists {
			return noVolume(volume)
		}

		drv := m.options.Driver
		dataset := volumeDataset(m.options.Pool, volume)

		// This mounts an existing dataset, whose directory would otherwise look empty.
		if err := drv.Datasets.Create(ctx, dataset, 0, nil); err != nil {
			return err
		}

		if drv.IsSimulated() {
			return volumefs.Send(ctx, "", to, fenced)
		}

		return volumefs.Send(ctx, drv.Datasets.Path(dataset), to, fenced)
	})
}

// withMovingVolume is withVolumes, but waits for a short operation, such as the snapshot of a backup.
func (m *Manager) withMovingVolume(ctx context.Context, volume string, operation func(context.Context) error) error {
	var result error

	poll := wait.Poll{Interval: 200 * time.Millisecond, Timeout: movePatience}

	_ = poll.Until(ctx, func() (bool, error) { // the last attempt says why
		began := false

		result = m.withVolumes(ctx, moveActivity, []string{volume}, func(ctx context.Context, _ *volumeClaim) error {
			began = true
			return operation(ctx)
		})

		return began || !errors.Is(result, driver.ErrBusy), nil
	})

	return result
}

// ReceiveVolume creates a fenced volume from what SendVolume writes to the stream that connect returns. The
// volume appears once it is complete and on the disk. If an earlier call for the move has got that far, it does
// nothing. See volumefs.Reception for caughtUp.
func (m *Manager) ReceiveVolume(
	ctx context.Context, move Move, volume string, connect func(context.Context) (io.ReadCloser, error), caughtUp func(),
) error {
	return m.withMovingVolume(ctx, volume, func(ctx context.Context) error {
		complete, err := m.prepareReception(ctx, move, volume)
		if err != nil || complete {
			return err
		}

		stream, err := connect(ctx)
		if err != nil {
			return err
		}
		defer stream.Close() //nolint:errcheck // read-only
		defer m.host.forget()

		return m.receive(ctx, volume, stream, caughtUp)
	})
}

// prepareReception fences the name of a volume that this host lacks, or reports that the move has brought it.
func (m *Manager) prepareReception(ctx context.Context, move Move, volume string) (complete bool, err error) {
	if err := apijail.CheckName(volume); err != nil {
		return false, noVolume(volume)
	}

	unlock, err := m.admission.lockVolume(volume)
	if err != nil {
		return false, err
	}
	defer unlock()

	exists, listErr := m.hasVolume(ctx, volume)
	record, fenceErr := m.options.Store.loadFence(volume)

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

	if err := m.options.Store.forgetBackup(volume); err != nil {
		return false, err
	}

	return false, m.options.Store.saveFence(ctx, volume, fence{Move: move.ID, Peer: move.Peer})
}

func (m *Manager) receive(ctx context.Context, volume string, stream io.Reader, caughtUp func()) error {
	drv := m.options.Driver
	dataset := volumeDataset(m.options.Pool, volume)

	free := func() (int64, error) {
		bytes, err := drv.Datasets.Free(ctx)
		return bytes - driver.ReservedSpace, err
	}

	received := false
	fill := func(dir string) error {
		received = true
		return volumefs.Receive(ctx, stream, volumefs.Reception{Dir: dir, Free: free, CaughtUp: caughtUp})
	}

	if drv.IsSimulated() { // a simulation does not call fill
		if err := fill(""); err != nil {
			return err
		}
	}

	// The start of its jail sets the quota.
	if err := drv.Datasets.Create(ctx, dataset, 0, fill); err != nil {
		return err
	}

	if !received {
		return errors.Join(m.options.Store.removeFence(volume),
			driver.ErrExists.Withf("another volume %s has appeared meanwhile", volume))
	}

	return nil
}

// checkRootHasNoData refuses a jail that has written to a VOLUME of its image which is not in a volume.
func (o *Options) checkRootHasNoData(ctx context.Context, record Record) error {
	if o.Driver.IsSimulated() {
		return nil
	}

	for _, dir := range imageVolumes(record) {
		file, err := o.findWritten(ctx, record, dir, nil)
		if err != nil {
			return err
		}

		if file != "" {
			return fmt.Errorf("jail %s would lose its data in %s, a VOLUME of the image (such as %q): "+
				"declare a volume or a tmpfs at that path first", record.name(), dir, file)
		}
	}

	return nil
}
