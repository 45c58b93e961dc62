package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/wait"
)

// A Guard keeps operations on a volume from conflicting, such as a deletion during a restore. Its locks are only in
// memory, because the driver completes an interrupted restore by itself.
type Guard struct {
	store *store

	mu     sync.Mutex
	claims map[string]*volumeClaim // by volume or backupSlot
}

// A volumeClaim is one operation's lock on a set of volumes. It keeps other operations away, and may also keep new
// jails from declaring the volumes.
type volumeClaim struct {
	guard        *Guard
	volumes      []string
	activity     string
	reservations []func() // see Jails.Reserve
	evicts       bool     // guarded by guard.mu
}

// acquire locks all the given volumes for op, or none of them. Every operation on volumes must call
// it first, and release the result afterwards. If a volume is in use in a way that conflicts with
// op, the error wraps driver.ErrBusy. acquire also refuses a cluster's request for a volume that
// belongs to the host.
func (g *Guard) acquire(ctx context.Context, op operation, volumes ...string) (*volumeClaim, error) {
	const retryInterval = 10 * time.Millisecond

	waiting, cancel := context.WithTimeout(ctx, op.timeout)
	defer cancel()

	for {
		claim := &volumeClaim{guard: g, volumes: volumes, activity: op.activity}

		refusing, err := claim.pass(op)

		// This check comes last, because the claim keeps a volume from changing its owner.
		if err == nil && isForCluster(ctx) {
			err = g.store.checkOwner(ctx, jailapi.ClusterOwner, volumes)
		}

		if err == nil {
			return claim, nil
		}

		claim.release()

		if op.awaits&refusing == 0 || wait.Sleep(waiting, retryInterval) != nil {
			return nil, err // the refusal is more helpful than a timeout error
		}
	}
}

// pass makes one attempt to lock c's volumes for op, and returns the first conflict that op does
// not tolerate. In order, the conflicts are: a jail declares a volume, another operation is using
// it, an update under test may have to restore it, or it is moving to another node. The caller must
// release c even after an error.
func (c *volumeClaim) pass(op operation) (refusing guards, err error) {
	checks := []struct {
		guard guards
		check func() error
	}{
		{declared, c.reserve},
		{claimed, func() error { return c.occupy(op.keys(c.volumes)) }},
		{onTrial, func() error { return c.guard.checkNoTrial(c.volumes, op.onlySnapshot) }},
		{fenced, func() error { return c.guard.CheckUnfenced(c.volumes) }},
	}

	for _, next := range checks {
		if !op.heeds(next.guard) {
			continue
		}

		if err := next.check(); err != nil {
			return next.guard, err
		}
	}

	return 0, nil
}

// keys returns the names of the locks that the operation needs: one for each volume, plus each
// volume's backup lock if the operation must not run during a backup.
func (o operation) keys(volumes []string) []string {
	keys := slices.Clone(volumes)

	if o.excludesBackups {
		for _, volume := range volumes {
			keys = append(keys, backupSlot(volume))
		}
	}

	return keys
}

// backupSlot returns the name of the lock that a backup holds while restic reads a snapshot of the volume. The volume
// itself is not locked during that time, so an update or a restore can go ahead.
func backupSlot(volume string) string { return volume + "'s backup" }

// claimBackupSlots takes the backup lock of each volume in plans. That lock prevents a second
// backup, but still allows updates and restores. It returns driver.ErrBusy if one of the volumes is
// already being backed up.
func (g *Guard) claimBackupSlots(plans []backupPlan) (*volumeClaim, error) {
	var slots []string
	for _, plan := range plans {
		slots = append(slots, backupSlot(plan.Volume))
	}

	claim := &volumeClaim{guard: g, activity: "restic"}
	if err := claim.occupy(slots); err != nil {
		return nil, err
	}

	return claim, nil
}

func (c *volumeClaim) reserve() error {
	for _, volume := range c.volumes {
		release, err := c.guard.store.Jails.Reserve(volume, func() error { return c.guard.checkUndeclared(volume) })
		if err != nil {
			return err
		}

		c.reservations = append(c.reservations, release)
	}

	return nil
}

func (c *volumeClaim) occupy(keys []string) error {
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()

	for _, key := range keys {
		if other := c.guard.claims[key]; other != nil {
			return driver.ErrBusy.Withf("volume %s is busy with %s: try again afterwards", key, other.activity)
		}
	}

	for _, key := range keys {
		c.guard.claims[key] = c
	}

	return nil
}

func (c *volumeClaim) endReservations() {
	for _, release := range c.reservations {
		release()
	}

	c.reservations = nil
}

func (c *volumeClaim) release() {
	c.endReservations()

	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()

	maps.DeleteFunc(c.guard.claims, func(_ string, owner *volumeClaim) bool { return owner == c })
}

// setEviction sets whether the jails that declare these volumes must stay stopped. It takes effect the next time that
// each jail is reconciled.
func (c *volumeClaim) setEviction(evicts bool) {
	c.guard.mu.Lock()
	defer c.guard.mu.Unlock()

	c.evicts = evicts
}

// Evicts reports whether a jail with these volumes must stay stopped, because one of the volumes is being restored, or
// is being read without a snapshot.
func (g *Guard) Evicts(volumes []string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	return slices.ContainsFunc(volumes, func(volume string) bool {
		return g.claims[volume] != nil && g.claims[volume].evicts
	})
}

func (g *Guard) checkUndeclared(volume string) error {
	jails := g.store.Jails.List()

	if users := usersOf(jails, volume); len(users) > 0 {
		return driver.ErrBusy.Withf("volume %s belongs to the jail %s: first delete every jail that uses the volume",
			volume, strings.Join(users, " and the jail "))
	}

	for _, jail := range jails {
		if jail.Unreadable != nil {
			return fmt.Errorf("volume %s may belong to jail %s: %w: %w", volume, jail.Name, jail.Unreadable, driver.ErrBusy)
		}
	}

	return nil
}

// checkNoTrial returns driver.ErrBusy if one of the volumes belongs to a jail that is in an update trial. If a snapshot
// is named, checkNoTrial only considers the trials that may have to restore that snapshot.
func (g *Guard) checkNoTrial(volumes []string, snapshot string) error {
	for _, jail := range g.store.Jails.List() {
		if !jail.isOnTrial() || (snapshot != "" && snapshot != jail.Trial.Snapshot) {
			continue
		}

		for _, volume := range volumes {
			if jail.declaresAny(volume) {
				return driver.ErrBusy.Withf("volume %s is busy with an update of jail %s: try again afterwards",
					volume, jail.Name)
			}
		}
	}

	return nil
}

// CheckUnfenced returns driver.ErrBusy if a move between nodes has locked (fenced) one of the volumes against use by
// jails. It returns a different error if such a lock file cannot be read.
func (g *Guard) CheckUnfenced(volumes []string) error {
	for _, volume := range volumes {
		if err := g.store.records().checkUnfenced(volume); err != nil {
			return err
		}
	}

	return nil
}
