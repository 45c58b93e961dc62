package jail

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// DefaultKeepSnapshots is the default of Options.KeepSnapshots.
const DefaultKeepSnapshots = 5

// evictionTimeout is how long a restore waits for jails to stop. It exceeds the longest grace period.
const evictionTimeout = 3 * time.Minute

// A snapshotter takes and restores snapshots in step with the jails that use the volumes. Its methods run
// outside the jails' turns, and only take those for a moment, so a long copy does not keep a jail from being
// restarted.
type snapshotter struct {
	options  *Options
	registry *registry
	workers  *workerPool
	claims   *volumeClaims

	unsettled wait.Signal // a restore may be unfinished

	mu     sync.Mutex
	naming map[string]bool // the names of the snapshots that are being made
	pinned map[string]bool // the temporary snapshots that are being read without a claim
}

func newSnapshotter(o *Options, registry *registry, workers *workerPool) *snapshotter {
	return &snapshotter{
		options:   o,
		registry:  registry,
		workers:   workers,
		claims:    workers.claims,
		unsettled: wait.NewSignal(),
		naming:    map[string]bool{},
		pinned:    map[string]bool{},
	}
}

// run cleans up after an earlier agent and after failed restores, until ctx is done.
func (s *snapshotter) run(ctx context.Context) {
	for failed := false; ctx.Err() == nil; {
		err := s.options.Driver.Snapshots.Recover(ctx)
		s.workers.host.forget()

		if err != nil || failed {
			s.options.Done(drift.Result{Target: "snapshots", Err: err})
		}

		failed = err != nil
		if failed {
			_ = wait.Sleep(ctx, interval) // the loop checks ctx
			continue
		}

		s.prune(ctx)

		select {
		case <-s.unsettled:
		case <-ctx.Done():
		}
	}
}

func (s *snapshotter) list(ctx context.Context) (snapshotList, error) {
	listed, err := s.options.Driver.Snapshots.List(ctx)

	return parseSnapshots(listed, s.options.Pool), err
}

func (s *snapshotter) datasets(volumes []string) (datasets []string) {
	for _, volume := range volumes {
		datasets = append(datasets, volumeDataset(s.options.Pool, volume))
	}

	return datasets
}

// create calls build with a new snapshot of claimed volumes, whose name no other snapshot of the host has.
func (s *snapshotter) create(
	ctx context.Context, cause string, volumes []string, build func(name string) error,
) (jailapi.Snapshot, error) {
	snapshot, err := s.reserveName(ctx, cause, volumes)
	if err != nil {
		return snapshot, err
	}

	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		delete(s.naming, snapshot.Name)
	}()

	return snapshot, build(snapshot.Name)
}

func (s *snapshotter) reserveName(ctx context.Context, cause string, volumes []string) (jailapi.Snapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	existing, err := s.list(ctx)
	if err != nil {
		return jailapi.Snapshot{}, err
	}

	for created := existing.nextTime(s.options.Now(), volumes); ; created = created.Add(time.Second) {
		name := snapshotName(created, cause)

		if _, taken := existing.find(name); !taken && !s.naming[name] {
			s.naming[name] = true

			return jailapi.Snapshot{Name: name, Created: created.UTC(), Cause: cause, Volumes: volumes}, nil
		}
	}
}

// take captures claimed volumes while their jails run.
func (s *snapshotter) take(
	ctx context.Context, cause string, volumes []string, maxPause time.Duration,
) (jailapi.Taken, error) {
	var paused time.Duration

	hold := func(ctx context.Context, capture func([]string) error) (err error) {
		paused, err = s.holdWriters(ctx, volumes, capture)
		return err
	}

	options := driver.TakeOptions{
		PauseLimit: maxPause,
		Hold:       hold,
		Volatile:   cause == causeTransfer,
	}

	snapshot, err := s.create(ctx, cause, volumes, func(name string) error {
		return s.options.Driver.Snapshots.Take(ctx, name, s.datasets(volumes), options)
	})

	if errors.Is(err, driver.ErrPauseExceeded) {
		err = driver.ErrPauseExceeded.Withf("the snapshot needs a longer pause than %s, so jail %s has resumed: "+
			"try again when it writes less, or raise --max-pause", maxPause, strings.Join(s.writers(volumes), " and jail "))
	}

	return jailapi.Taken{Snapshot: snapshot, PauseSeconds: paused.Seconds()}, explainSpace(err)
}

func explainSpace(err error) error {
	if errors.Is(err, driver.ErrNoSpace) {
		return fmt.Errorf("%w: remove snapshots with keel volume rm --snapshot, or run keel image prune", err)
	}

	return err
}

// users returns the sorted names of the jails that declare one of the volumes.
func (s *snapshotter) users(volumes []string) (names []string) {
	for _, volume := range volumes {
		names = append(names, s.registry.volumeUsers(volume)...)
	}

	slices.Sort(names)

	return slices.Compact(names)
}

// writers is like users, but includes the jails whose volumes are unknown.
func (s *snapshotter) writers(volumes []string) []string {
	names := s.users(volumes)
	for _, jail := range s.registry.all() {
		if jail.readErr != nil {
			names = append(names, jail.status.Name)
		}
	}

	slices.Sort(names)

	return names
}

// holdWriters calls capture during the turns of all jails that may write to the volumes, so that none of them
// is started meanwhile. Their probes wait. It returns how long running jails were held up.
func (s *snapshotter) holdWriters(
	ctx context.Context, volumes []string, capture func([]string) error,
) (paused time.Duration, err error) {
	writers := s.writers(volumes)

	waiting, cancel := context.WithTimeout(ctx, jailapi.ResponseTimeout)
	defer cancel()

	var hostNames []string
	var watches []*watch

	// The sorted order keeps two snapshots from waiting for each other.
	for _, name := range writers {
		w, err := s.workers.acquire(waiting, name)
		if err != nil {
			return 0, driver.ErrBusy.Withf("jail %s is being changed: try again afterwards", name)
		}
		defer s.workers.release(w)

		hostNames = append(hostNames, HostName(name))

		if w.watch != nil {
			watches = append(watches, w.watch)
		}
	}

	resumed := make(chan struct{})
	defer close(resumed)

	for _, w := range watches {
		w.resumed.Store(&resumed)
	}

	began := s.options.Now()

	if err := capture(hostNames); err != nil {
		return 0, err
	}

	if !slices.Equal(writers, s.writers(volumes)) {
		return 0, driver.ErrBusy.Withf("the jails of volume %s have changed meanwhile: try again", volumes[0])
	}

	if len(watches) == 0 {
		return 0, nil
	}

	return s.options.Now().Sub(began), nil
}

// restore replaces the content of claimed volumes. Their jails run until everything is prepared, and start
// again afterwards, whatever the result.
func (s *snapshotter) restore(ctx context.Context, claim *volumeClaim, snapshot string) (jailapi.Restored, error) {
	evicted := false

	kept, err := s.replaceContent(ctx, snapshot, claim.volumes, func(ctx context.Context) error {
		evicted = true
		claim.setEviction(true)

		return s.awaitEviction(ctx, claim.volumes)
	})

	if evicted {
		claim.setEviction(false)
		s.readmit(context.WithoutCancel(ctx), claim.volumes)
	}

	return jailapi.Restored{Volumes: claim.volumes, Kept: kept}, err
}

// replaceContent restores claimed volumes, and returns the snapshot of what they had. See driver.Restoration
// for unmount.
func (s *snapshotter) replaceContent(
	ctx context.Context, snapshot string, volumes []string, unmount func(context.Context) error,
) (kept string, err error) {
	defer s.workers.host.forget()

	replaced, err := s.create(ctx, causeRestore, volumes, func(name string) error {
		return s.options.Driver.Snapshots.Restore(ctx, driver.Restoration{
			Snapshot: snapshot,
			Volumes:  s.datasets(volumes),
			Keep:     name,
			Unmount:  unmount,
		})
	})
	if err != nil {
		s.unsettled.Notify()
		return "", explainSpace(err)
	}

	return replaced.Name, nil
}

// awaitEviction runs the jails of the volumes until they have stopped.
func (s *snapshotter) awaitEviction(ctx context.Context, volumes []string) error {
	ctx, cancel := context.WithTimeout(ctx, evictionTimeout)
	defer cancel()

	remaining := s.users(volumes)
	poll := wait.Poll{Interval: 10 * time.Millisecond, MaxInterval: time.Second}

	err := poll.Until(ctx, func() (bool, error) {
		remaining = slices.DeleteFunc(remaining, func(name string) bool { return s.hasLeft(ctx, name) })

		return len(remaining) == 0, nil
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return driver.ErrBusy.Withf("jail %s has not stopped: see keel get jails %[1]s", remaining[0])
	}

	return err
}

// hasLeft reports whether an evicted jail has stopped and has no volume mounted. It also runs the jail once.
func (s *snapshotter) hasLeft(ctx context.Context, name string) bool {
	left := false

	_, err := s.workers.do(ctx, name, func(ctx context.Context, w *worker) error {
		t := w.target
		if t == nil {
			left = true
			return nil
		}

		left = t.run.evicted && t.history.listErr == nil && t.history.Root == ""
		if left {
			t.mounts().unmountVolumes(ctx) // a failed start may have left them mounted without a jail
		}

		return nil
	})

	return err == nil && left
}

// readmit starts the jails of the volumes without a backoff.
func (s *snapshotter) readmit(ctx context.Context, volumes []string) {
	ctx, cancel := context.WithTimeout(ctx, jailapi.ResponseTimeout)
	defer cancel()

	for _, name := range s.users(volumes) {
		// After an error, the next regular pass starts it.
		_, _ = s.workers.do(ctx, name, func(_ context.Context, w *worker) error {
			if w.target != nil {
				w.target.skipBackoff()
			}

			return nil
		})
	}
}

// destroy removes a snapshot of claimed volumes.
func (s *snapshotter) destroy(ctx context.Context, name string, volumes ...string) error {
	for _, dataset := range s.datasets(volumes) {
		err := ignore(s.options.Driver.Snapshots.Destroy(ctx, name, dataset), driver.ErrNotFound)
		if err != nil {
			return err
		}
	}

	return nil
}

// pin keeps prune from removing a snapshot of claimed volumes after their release.
func (s *snapshotter) pin(name string) (unpin func()) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.pinned[name] = true

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		delete(s.pinned, name)
	}
}

func (s *snapshotter) isPinned(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.pinned[name]
}

// prune applies the retention. It skips volumes that are claimed, and logs its errors.
func (s *snapshotter) prune(ctx context.Context) {
	all, _ := s.list(ctx) // the next snapshot reports that

	for _, snapshot := range all.expired(s.options.KeepSnapshots) {
		claim, err := s.claims.claim("the removal of a snapshot", snapshot.Volumes...)
		if err != nil {
			continue
		}

		if !s.isPinned(snapshot.Name) {
			err = s.destroy(ctx, snapshot.Name, snapshot.Volumes...)
		}

		claim.release()

		if err != nil {
			s.options.Done(drift.Result{Target: "snapshot/" + snapshot.Name, Err: err})
		}
	}
}
