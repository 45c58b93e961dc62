package manager

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// Traffic is what the Manager needs to know about the Ingresses of its host. Package ingress implements it.
type Traffic interface {
	// IsBackend reports whether an Ingress routes requests to a jail.
	IsBackend(jail string) bool

	// IsDrained reports whether a jail gets no new requests, and its requests in flight have either finished or used up
	// the grace period.
	IsDrained(jail string, address netip.Addr, grace time.Duration) bool

	// WasBackend reports whether a jail has recently received requests, but no Ingress routes to it any more.
	WasBackend(jail string) bool
}

const (
	// surgeInterval is how often the surgeController checks the jails while a surge replica is needed.
	surgeInterval = 50 * time.Millisecond

	// switchTimeout is how long nginx may take to send the requests to a surge replica that has passed.
	switchTimeout = time.Minute
)

// surgeOf returns the state of the temporary jail that runs the named jail's new version during an update.
func (r *registry) surgeOf(name string) (surge entry, exists bool) {
	surge, _ = r.get(apijail.SurgeName(name))

	return surge, surge.record.StandsInFor() == name
}

// needsSurge reports whether the new version must prove healthy in a temporary jail (a surge replica) before the jail
// is replaced. That applies to a working Ingress backend with spec.update, and to nginx, if both versions can run at once.
func (a *admitter) needsSurge(current *entry, next record.Record) bool {
	old := current.record
	spec := &next.Spec.Spec

	if spec.Update == nil || spec.Update.Order == apijail.StopFirst || a.options.Traffic == nil {
		return false
	}

	isServing := old.Phase == record.Started && current.isWorking()
	hasData := old.Spec.Spec.IsStateful() || spec.IsStateful()
	sharesPorts := old.Spec.Spec.HostNetwork || spec.HostNetwork

	// A new volume gets its data from the old root. The surge replica would create that volume empty.
	inheritsData := spec.IsStateful() && len(old.Workload().InRoot(imageVolumes(old, next))) > 0

	canOverlap := !sharesPorts && !inheritsData && (!hasData || spec.Update.SharesVolumes())

	return isServing && canOverlap && servesVisitors(a.options.Traffic, old.Name())
}

// servesVisitors reports whether a jail is nginx or one of its backends. The surge replica of nginx gets no requests,
// but shows that a new image works with the real configuration.
func servesVisitors(traffic Traffic, name string) bool {
	return name == apijail.IngressJail || traffic.IsBackend(name)
}

// checkRoomForSurge refuses to start a temporary second jail for an update (a surge replica) if the host has so little
// memory that the kernel might kill the version which is serving. The new version is assumed to need as much memory as
// the running one. If the host cannot report its memory, the replica is allowed.
func (a *admitter) checkRoomForSurge(ctx context.Context, name string) error {
	drv := &a.options.Driver

	if _, exists := a.registry.surgeOf(name); exists || drv.AvailableMemory == nil || drv.Meter == nil {
		return nil
	}

	available, availableErr := drv.AvailableMemory()
	usage, usageErr := drv.Meter.Processes(ctx, []string{driver.JailName(name)})
	needed := usage[driver.JailName(name)].Memory

	if isKnown := availableErr == nil && usageErr == nil; isKnown && needed > available {
		return driver.ErrNoSpace.Withf("the new version of jail %s cannot start beside the old one, which uses %d "+
			"MiB, because the host has only %d MiB of memory available: free some memory, or accept a pause by "+
			"setting spec.update.order to StopFirst (in a Compose file, order: stop-first)",
			name, needed>>20, available>>20)
	}

	return nil
}

// answers reports whether the jail's current command can serve requests: it is running, has proved healthy since its
// start, and is not failing its readiness probe.
func (e *entry) answers() bool {
	isRunning := e.status.Running && e.record.Phase == record.Started && e.watch != nil
	if !isRunning || e.watch.monitor.isPending(e.lastSeen()) {
		return false
	}

	unready, _ := e.watch.readiness()

	return unready == "" || e.record.Workload().ReadinessProbe() == nil
}

// canServe reports whether the temporary jail of an update (a surge replica) has proved healthy, and is not known to
// have failed since.
func (e *entry) canServe() bool {
	hasPassed := !e.record.Update.IsWatched() && e.record.Update.Stage != record.Stuck
	mayBeRunning := e.status.Running || e.status.Phase == jailapi.Unknown

	return hasPassed && mayBeRunning && e.record.Phase != record.Deleting
}

// yieldsTo reports whether requests for the jail e should go to surge instead, the temporary jail
// that runs the new version during an update. They do if surge is healthy, and e is about to be
// replaced or cannot serve requests yet.
func (e *entry) yieldsTo(surge *entry) bool {
	rec := e.record

	switch {
	case rec.Spec == nil, rec.Phase == record.Deleting, rec.StoppedByOperator(), !surge.canServe():
		return false
	case rec.Awaits(surge.record), rec.Next != nil && rec.Next.Update.Stage != record.Surging:
		return true
	default:
		return !e.answers()
	}
}

// A Backend says where an Ingress must send the requests for a jail.
type Backend struct {
	// Active gets the requests. It is the jail itself, or the jail's surge replica.
	Active jailapi.JailStatus

	// Backup gets the requests that Active does not accept. It is the jail itself while the surge replica is active, and
	// nil otherwise.
	Backup *jailapi.JailStatus

	// Surge is the name of the surge replica, or "". The firewall must let nginx reach the replica for as long as the
	// replica exists.
	Surge string

	Ready bool
}

// BackendOf returns the Backend for a jail. It reports false if the jail is missing, unreadable or being deleted,
// because the address of such a jail may soon belong to another jail.
func (m *Manager) BackendOf(name string) (Backend, bool) {
	current, _ := m.registry.get(name)
	if current.record.Spec == nil || current.record.Phase == record.Deleting {
		return Backend{}, false
	}

	status := m.statusOf(&current)
	isServingBeforeUpdate := current.record.Next != nil && current.answers()
	backend := Backend{Active: status, Ready: status.Ready || isServingBeforeUpdate}

	surge, exists := m.registry.surgeOf(name)
	if !exists {
		return backend, true
	}

	if current.yieldsTo(&surge) {
		backend = Backend{Active: m.statusOf(&surge), Backup: &status, Ready: true}
	}

	backend.Surge = surge.record.Name()

	return backend, true
}

// A surgeController creates and removes surge replicas. A surge replica is a temporary jail with the new version of a
// backend. If the replica fails, the backend keeps its version. If the replica passes, it gets the requests while the
// backend is replaced.
//
// The controller stores nothing but the stage Surging. It edits jails through their workers, as an operator would.
type surgeController struct {
	options  *Options
	registry *registry
	workers  *workerPool
	since    time.Time
}

// run reconciles the surge replicas until ctx is done.
func (c *surgeController) run(ctx context.Context) {
	for pause := surgeInterval; c.workers.surgesChanged.Wait(ctx, pause) == nil; {
		pause = time.Hour

		if !c.workers.isShuttingDown() && c.reconcile(ctx) {
			pause = surgeInterval
		}
	}
}

// reconcile advances each update that uses a temporary jail to avoid downtime (a surge replica),
// and deletes the temporary jails that are no longer needed. It reports whether any such jail
// exists or is needed.
func (c *surgeController) reconcile(ctx context.Context) (isBusy bool) {
	for _, e := range c.registry.all() {
		var err error

		switch {
		case e.record.IsSurge():
			err = c.removeIfUnused(ctx, e)
		case e.awaitsSurge && e.record.Next != nil:
			err = c.advance(ctx, e)
		default:
			continue
		}

		isBusy = true

		if err != nil && !isInterruption(err) {
			c.options.Done(drift.Result{Target: "surge/" + e.status.Name, Err: err})
		}
	}

	return isBusy
}

// isInterruption reports whether an edit has failed only because the jail was busy or the agent is stopping.
func isInterruption(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, task.ErrStopped)
}

// advance takes the next step in updating the jail e without downtime. It first creates a temporary
// jail with the new version. Once that jail has taken over the requests, it lets e be replaced. If
// the temporary jail fails, it cancels the update.
func (c *surgeController) advance(ctx context.Context, e *entry) error {
	rec := e.record
	surge, exists := c.registry.surgeOf(rec.Name())
	isDown := rec.Phase.KeepsStopped() || rec.Phase == record.Finished

	switch {
	case isDown, !servesVisitors(c.options.Traffic, rec.Name()):
		return c.letReplace(ctx, rec, false)

	case !exists:
		return c.create(ctx, rec)

	case !rec.Awaits(surge.record) && e.yieldsTo(&surge): // the replica of an earlier update can serve meanwhile
		return c.letReplace(ctx, rec, false)

	case !rec.Awaits(surge.record), surge.record.Phase == record.Deleting, surge.record.Update.IsWatched():
		return nil

	case surge.record.Update.Stage == record.Stuck:
		return c.reject(ctx, rec, surge.record.Failure.Message, surge.record.Failure.Output)

	case surge.canServe() && c.isDrained(rec):
		return c.letReplace(ctx, rec, true)

	case c.isOverdue(rec, surge.record):
		return c.reject(ctx, rec, "nginx did not switch to the new version: see keel get ingresses", "")

	default:
		return nil
	}
}

func graceOf(rec record.Record) time.Duration {
	grace, _ := rec.Spec.Spec.StopGracePeriod.Duration() // records are valid

	return grace
}

func (c *surgeController) isDrained(rec record.Record) bool {
	return c.options.Traffic.IsDrained(rec.Name(), addressingOf(&rec).Address.Addr(), graceOf(rec))
}

// isOverdue reports whether it has taken too long to move a jail's requests to the temporary jail that serves them
// during an update. Time during which no agent was running is not counted.
func (c *surgeController) isOverdue(rec, surge record.Record) bool {
	now := c.options.Now()

	waited := now.Sub(c.since).Abs()
	if surge.Update.Stage == record.Soaking {
		waited = min(waited, now.Sub(surge.Update.Since).Abs())
	}

	return waited > switchTimeout+graceOf(rec)
}

// edit applies change to the named jail. It gives up if the jail's lock is not free within a
// second, so that one busy jail does not delay the updates of the others.
func (c *surgeController) edit(ctx context.Context, name string, change edit) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	_, err := c.workers.submit(ctx, name, change)

	return err
}

// editSuccessor applies change to a jail's stored state, and saves the result. seen is that state
// as the caller last read it. If the jail's pending update (Record.Next) has changed since then,
// editSuccessor does nothing.
func (c *surgeController) editSuccessor(ctx context.Context, seen record.Record, change func(record.Record) record.Record) error {
	return c.edit(ctx, seen.Name(), func(ctx context.Context, w *worker) error {
		if w.target == nil || w.target.rec.Next != seen.Next {
			return nil
		}

		_, err := w.update(ctx, change(w.target.rec))

		return err
	})
}

func (c *surgeController) create(ctx context.Context, rec record.Record) error {
	next := rec.Next
	req := request{jail: next.SurgeDocument(), image: next.Image, secrets: next.Secrets, mayMigrate: next.Update.MayMigrate}

	err := c.edit(ctx, req.jail.Metadata.Name, func(ctx context.Context, w *worker) error {
		_, err := w.admit(ctx, req)
		return err
	})
	if err == nil || isInterruption(err) {
		return err
	}

	return c.reject(ctx, rec, "the surge replica could not be created: "+report.OneLine(err), "")
}

// letReplace lets an update replace the jail, without waiting any longer for the temporary jail that tries the new
// version. Set isProven if the new version has proved healthy there.
func (c *surgeController) letReplace(ctx context.Context, seen record.Record, isProven bool) error {
	return c.editSuccessor(ctx, seen, func(rec record.Record) record.Record {
		next := *rec.Next
		next.Update.Stage = record.Watching
		next.Update.Proven = isProven
		rec.Next = &next

		return rec
	})
}

// reject drops the new version that was waiting to replace a jail, and records why the update has failed. The jail
// keeps running its current version.
func (c *surgeController) reject(ctx context.Context, seen record.Record, reason, output string) error {
	return c.editSuccessor(ctx, seen, func(rec record.Record) record.Record {
		if rec.Image != nil && c.options.Images != nil {
			c.options.Images.MarkRun(rec.WorkloadName(), rec.Image, true)
		}

		return keepingItsSecrets(rec.Revert(rec.Next.Failing(reason, rolledBack+reason, output)), c.workers.secrets)
	})
}

// removeIfUnused deletes the temporary jail of an update (a surge replica), once no update waits for it and it serves
// no requests.
func (c *surgeController) removeIfUnused(ctx context.Context, surge *entry) error {
	original, _ := c.registry.get(surge.record.StandsInFor())

	isNeeded := original.record.Awaits(surge.record) || original.yieldsTo(surge)
	if isNeeded || surge.record.Phase == record.Deleting || !c.isDrained(surge.record) {
		return nil
	}

	return c.edit(ctx, surge.record.Name(), func(ctx context.Context, w *worker) error {
		rec, err := w.record()
		if err != nil {
			return fmt.Errorf("delete the surge replica: %w", err)
		}

		_, err = w.update(ctx, rec.Deleting())

		return err
	})
}
