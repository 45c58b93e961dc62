package volume

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/wait"
)

// Cluster holds the control plane's volume assignments for this node, which say where the primary copy of each volume
// is. On a single host it stays empty.
type Cluster struct {
	store *store

	assigned     atomic.Pointer[clusterapi.Assignments]
	inTouchUntil atomic.Pointer[time.Time]
}

// Follow updates the local volumes with the control plane's decision on which node has the current
// data of each. Jails may then use the volumes that are current on this node, but not those that
// another node has taken over.
//
// Call it before applying the assigned jails. Do not modify assignments afterwards.
func (c *Cluster) Follow(ctx context.Context, assignments *clusterapi.Assignments) error {
	c.assigned.Store(assignments)
	c.inTouchUntil.CompareAndSwap(nil, new(time.Time))

	if len(assignments.Volumes) == 0 {
		return nil
	}

	datasets, err := c.store.Driver.Datasets.List(ctx)

	for volume, assigned := range assignments.Volumes {
		if _, exists := datasets[Dataset(c.store.Pool, volume)]; !exists {
			continue
		}

		fenced := c.store.records().checkUnfenced(volume) != nil

		_, updateErr := c.store.metadata.Update(ctx, volume, func(l *metadata.Volume) {
			*l = l.Following(assigned, c.store.Node, fenced)
		})
		if !errors.Is(updateErr, metadata.ErrDamaged) { // the volume's own status reports damage
			err = errors.Join(err, updateErr)
		}
	}

	return err
}

// CheckPresent fails unless this node has the copy of each volume that the control plane names as current. A copy can
// be missing or outdated if the node was reinstalled under its old name, or if an old disk was put back.
func (c *Cluster) CheckPresent(ctx context.Context, volumes []string) error {
	for _, volume := range volumes {
		exists, err := c.store.hasVolume(ctx, volume)
		if err != nil {
			return err
		}

		if !exists {
			return errMissing(volume)
		}

		current, err := c.store.metadata.Get(volume)
		if err != nil {
			return err
		}

		if wanted := c.assignment(volume).Identity; wanted.ID != "" && wanted != current.VolumeIdentity {
			return jailapi.Conflict.Errorf("the cluster expects volume %s to be copy %s, but this node has copy %s: "+
				"see keel volume copies %[1]s",
				volume, wanted.Text(), current.Text())
		}
	}

	return nil
}

// assignment returns the assignment of a volume, or the zero value if the volume is not assigned to this node.
func (c *Cluster) assignment(volume string) clusterapi.VolumeAssignment {
	if all := c.assigned.Load(); all != nil && all.Volumes[volume].Node == c.store.Node {
		return all.Volumes[volume]
	}

	return clusterapi.VolumeAssignment{}
}

func (c *Cluster) lostHosts() []string {
	if all := c.assigned.Load(); all != nil {
		return all.LostHosts
	}

	return nil
}

// InTouchFor records that the control plane will not declare this node lost for the given duration. The agent calls it
// after each successful heartbeat.
func (c *Cluster) InTouchFor(d time.Duration) { c.inTouchUntil.Store(new(c.store.Now().Add(d))) }

func (c *Cluster) mayBeLost() bool {
	until := c.inTouchUntil.Load()

	return until != nil && c.store.Now().After(*until)
}

// whileInTouch calls the given function, and cancels it as soon as the control plane may have declared this node lost.
// Use it for work that relies on a repository lock, because other nodes remove the locks of a lost node.
func (c *Cluster) whileInTouch(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	go func() {
		defer cancel()

		_ = wait.Poll{Interval: time.Second}.Until(ctx, func() (bool, error) { return c.mayBeLost(), nil })
	}()

	return work(ctx)
}
