package jail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/wait"
)

const fenceSuffix = ".fence.json"

// A fence keeps all jails off a copy of a volume that a move has made obsolete, or has yet to put to use. A
// move deletes no copy but one that has its fence.
type fence struct {
	Move string `json:"move"` // its ID
	Peer string `json:"peer"` // the node with the other copy
}

func fenceFormat() statefile.Format { return statefile.Format{Version: 1} }

// loadFence returns the zero value if a volume has none.
func (s *Store) loadFence(volume string) (fence, error) {
	var record fence

	err := fenceFormat().Load(s.files, volume+fenceSuffix, &record)
	if statefile.IsMissing(err) {
		return fence{}, nil
	}

	return record, err
}

func (s *Store) saveFence(ctx context.Context, volume string, record fence) error {
	return fenceFormat().Save(ctx, s.files, volume+fenceSuffix, record, host.Attr{Private: true})
}

func (s *Store) removeFence(volume string) error {
	return fenceFormat().Remove(s.files, volume+fenceSuffix)
}

// checkUnfenced returns ErrBusy if a volume has a fence.
func (s *Store) checkUnfenced(volume string) error {
	record, err := s.loadFence(volume)
	if err != nil || record.Move == "" {
		return err
	}

	return driver.ErrBusy.Withf("this copy of volume %s is part of a move, and node %s may have a newer one: "+
		"wait for the move; to use this copy anyway, remove %[1]s%[3]s from the agent's state directory",
		volume, record.Peer, fenceSuffix)
}

// checkNoFence is checkUnfenced for all volumes of a jail.
func (s *Store) checkNoFence(j *apijail.Jail) error {
	for _, volume := range (Record{Spec: j}).managedVolumes() {
		if err := s.checkUnfenced(volume); err != nil {
			return err
		}
	}

	return nil
}

// dropStaleFences removes those that a killed agent has left without a volume. If it cannot, the jail is refused.
func (m *Manager) dropStaleFences(ctx context.Context, j *apijail.Jail) {
	for _, volume := range (Record{Spec: j}).managedVolumes() {
		if m.options.Store.checkUnfenced(volume) == nil {
			continue
		}

		claim, err := m.snapshots.claims.claim("the check of its fence", volume)
		if err != nil {
			continue
		}

		if exists, err := m.hasVolume(ctx, volume); err == nil && !exists {
			_ = m.options.Store.removeFence(volume)
		}

		claim.release()
	}
}

func (m *Manager) hasVolume(ctx context.Context, volume string) (bool, error) {
	all, err := m.options.Driver.Datasets.List(ctx)
	if err != nil {
		return false, err
	}

	dataset, exists := all[volumeDataset(m.options.Pool, volume)]
	if dataset.Unknown != "" {
		return false, fmt.Errorf("volume %s is unknown: %s", volume, dataset.Unknown)
	}

	return exists, nil
}

// FenceVolumes waits until no jail declares the volumes of a move, and then keeps all jails off them, also after
// a restart.
func (m *Manager) FenceVolumes(ctx context.Context, move Move) error {
	poll := wait.Poll{Interval: 10 * time.Millisecond, Timeout: evictionTimeout}

	for _, volume := range move.Volumes {
		var inUse error

		err := poll.Until(ctx, func() (bool, error) {
			var unlock func()

			unlock, inUse = m.admission.lockVolume(volume)
			if inUse != nil {
				return false, nil //nolint:nilerr // its jails are stopping
			}

			defer unlock()

			return true, m.options.Store.saveFence(ctx, volume, fence{Move: move.ID, Peer: move.Peer})
		})

		if users := m.registry.volumeUsers(volume); err != nil && len(users) > 0 {
			return fmt.Errorf("jail %s is still there after %s: see keel get jails on its node",
				users[0], evictionTimeout)
		}

		if err != nil {
			return errors.Join(inUse, err)
		}
	}

	return nil
}

// fencedBy returns the volumes that have the fence of a move.
func (m *Manager) fencedBy(move Move) ([]string, error) {
	var errs []error

	fenced := slices.DeleteFunc(slices.Clone(move.Volumes), func(volume string) bool {
		record, err := m.options.Store.loadFence(volume)
		errs = append(errs, err)

		return record.Move != move.ID
	})

	return fenced, errors.Join(errs...)
}

// KeepVolumes lifts the fences of a move.
func (m *Manager) KeepVolumes(_ context.Context, move Move) error {
	fenced, err := m.fencedBy(move)

	for _, volume := range fenced {
		err = errors.Join(err, m.options.Store.removeFence(volume))
	}

	return err
}

// DiscardVolumes deletes the volumes that have the fence of a move, with their snapshots.
func (m *Manager) DiscardVolumes(ctx context.Context, move Move) error {
	return m.tasks.During(ctx, copyTimeout, func(ctx context.Context) error {
		fenced, err := m.fencedBy(move)

		for _, volume := range fenced {
			err = errors.Join(err, ignore(m.deleteVolume(ctx, volume), driver.ErrNotFound))
		}

		return err
	})
}
