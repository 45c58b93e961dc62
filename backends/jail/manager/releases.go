package manager

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// IngressStore holds the Ingresses of a single host. Package ingress implements it.
type IngressStore interface {
	// OfApplication returns the Ingresses of an application.
	OfApplication(application string) ([]*apijail.Ingress, error)

	// UsersOfSecret returns the IDs of the Ingresses that take their passwords from a Secret, such as ingress/shop.
	UsersOfSecret(name string) ([]string, error)

	// Restore replaces all Ingresses of an application in one step.
	Restore(ctx context.Context, application string, docs []*apijail.Ingress) error
}

// Releases makes each change of an application succeed or fail as a whole. It stores the versions that each
// application's latest release has replaced. It returns to those versions if the release fails, or if an operator asks
// for a rollback. It is safe for concurrent use.
//
// A client calls Begin, stores the documents as usual, and calls Complete.
type Releases struct {
	manager *Manager
	wake    wait.Signal

	mu         sync.Mutex
	latest     map[string]release // by application
	unreadable map[string]error   // by application
	requests   map[string]int     // the requests in progress, by application; see Enter
	running    map[string]bool    // the applications whose rollback has a goroutine
}

func openReleases(m *Manager) (*Releases, error) {
	latest, unreadable, err := m.options.Store.loadReleases()
	if err != nil {
		return nil, err
	}

	// The clients lost their connections when the previous agent ended, so none of them will complete its release.
	for application, stored := range latest {
		latest[application] = stored.interrupted()
	}

	return &Releases{
		manager:    m,
		wake:       wait.NewSignal(),
		latest:     latest,
		unreadable: unreadable,
		requests:   map[string]int{},
		running:    map[string]bool{},
	}, nil
}

// membersOf returns the jails of an application by name, without the temporary ones: those of keel compose run, and
// those that serve requests during an update.
func (r *registry) membersOf(application string) map[string]*entry {
	members := map[string]*entry{}

	for _, e := range r.all() {
		record := e.record
		isService := e.readErr == nil && record.isStandalone() && !record.isSurge() && !isOneOff(record.Spec)

		if isService && record.Spec.Metadata.Application() == application {
			members[record.name()] = e
		}
	}

	return members
}

// Begin starts a deployment of the documents in set, by saving what is needed to roll it back. It
// returns the zero value if set changes nothing, or if the application is new. Unless set.Retry is
// true, it refuses to repeat a deployment that was rolled back.
func (r *Releases) Begin(ctx context.Context, application string, set *jailapi.Set) (none jailapi.Release, err error) {
	planner, next, err := r.plan(ctx, application, set)
	if err != nil {
		return none, err
	}

	return r.begin(ctx, planner, next)
}

// plan returns the release that would deploy the documents in set. It changes nothing.
func (r *Releases) plan(ctx context.Context, application string, set *jailapi.Set) (planner releasePlanner, next release, err error) {
	planner, err = newReleasePlanner(ctx, r.manager, application, set)
	if err != nil {
		return planner, next, err
	}

	next = release{
		Application: application,
		State:       jailapi.ReleaseStoring,
		Automatic:   planner.isAutomatic(),
		Changes:     planner.changes(),
	}

	if store := r.manager.options.Ingresses; store != nil {
		next.Ingresses, err = store.OfApplication(application)
	}

	return planner, next, err
}

// begin stores next as the latest release of its application, unless it changes nothing or must be refused.
func (r *Releases) begin(ctx context.Context, planner releasePlanner, next release) (none jailapi.Release, err error) {
	application := next.Application
	retry := planner.set.Retry

	if len(next.Changes) > 0 {
		next.Sites = r.manager.visitor().answering(ctx, planner.members)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	last := r.latest[application]
	next.Number = last.Number + 1
	next.Began = r.manager.options.Now().UTC()
	next.EarlierUpdate = last.updated()

	if !retry {
		next.EarlierRejections = last.rejections()
	}

	switch {
	case last.isOpen():
		return none, last.busy()
	case len(planner.members) == 0:
		return none, r.forget(application)
	case len(next.Changes) == 0 && !planner.changesIngresses(next.Ingresses):
		return none, nil
	case last.isRepeatedBy(next) && !retry && !next.Unattended: // see unattendedPlanner.check
		return none, jailapi.Conflict.Errorf("this would repeat release %d, which was rolled back (%s): "+
			"deploy another version, or try this version again with keel compose up --retry",
			last.Number, cmp.Or(last.Failure, "on request"))
	case planner.isHalfStored(last):
		next = next.completing(last)
	}

	return next.status(), r.save(ctx, next)
}

func (r release) busy() error {
	if r.State == jailapi.ReleaseRollingBack {
		return jailapi.Conflict.Errorf("release %d of %s is being rolled back", r.Number, r.Application)
	}

	return jailapi.Conflict.Errorf("another command is storing release %d of %s", r.Number, r.Application)
}

// save writes next to disk as the latest deployment of its application. The caller must hold r.mu.
func (r *Releases) save(ctx context.Context, next release) error {
	if err := r.manager.options.Store.saveRelease(ctx, next); err != nil {
		return err
	}

	r.latest[next.Application] = next
	delete(r.unreadable, next.Application)
	r.wake.Notify()

	return nil
}

// beginRollback saves next, a deployment whose state is "rolling back", and wakes the loop that
// performs rollbacks. If the disk write fails, next is kept in memory, so that the rollback still
// starts.
func (r *Releases) beginRollback(ctx context.Context, next release) {
	if err := r.save(ctx, next); err != nil {
		r.latest[next.Application] = next
		r.wake.Notify()
	}
}

// forget deletes what is stored about the latest deployment of an application. The caller must hold
// r.mu.
func (r *Releases) forget(application string) error {
	if _, exists := r.latest[application]; !exists && r.unreadable[application] == nil {
		return nil
	}

	if err := r.manager.options.Store.removeRelease(application); err != nil {
		return fmt.Errorf("remove the release of %s: %w", application, err)
	}

	delete(r.latest, application)
	delete(r.unreadable, application)

	return nil
}

// find returns the latest release of an application. The caller must hold r.mu.
func (r *Releases) find(application string) (release, error) {
	name := document.Printable(application)

	if err := r.unreadable[application]; err != nil {
		return release{}, jailapi.Conflict.Errorf("the release of %s is unreadable: %v: "+
			"deploy the version that you want with keel compose up", name, err)
	}

	found, exists := r.latest[application]
	if !exists {
		return found, jailapi.NotFound.Errorf("application %s has no previous release, because it has not been updated yet", name)
	}

	return found, nil
}

// last returns the latest release of an application, or the zero value.
func (r *Releases) last(application string) release {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.latest[application]
}

// Get returns the latest release of an application.
func (r *Releases) Get(application string) (jailapi.Release, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	found, err := r.find(application)

	return found.status(), err
}

// CheckIdle returns an error while a release of the application is being rolled back. It also does so while a client is
// storing the documents of a release that rolls back automatically on failure. No other command should change the
// application meanwhile.
func (r *Releases) CheckIdle(application string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if last := r.latest[application]; last.isOpen() {
		return last.busy()
	}

	return nil
}

// Enter registers a request that is about to store a document for the deployment with the given
// number. It fails if that deployment has been rolled back or superseded. Call leave when the
// request is done. A rollback waits for that, so that it cannot miss the document.
func (r *Releases) Enter(application string, number int) (leave func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if last := r.latest[application]; last.Number != number || last.State.IsUndone() {
		return nil, jailapi.Conflict.Errorf("release %d has been rolled back or replaced", number)
	}

	r.requests[application]++

	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()

		r.requests[application]--
		if r.requests[application] == 0 {
			delete(r.requests, application)
		}

		r.wake.Notify()
	}, nil
}

// Complete records that the client has stored all documents. From then on, the client may disconnect without causing a
// rollback.
func (r *Releases) Complete(ctx context.Context, application string) (jailapi.Release, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	last, err := r.find(application)
	if err == nil && last.State == jailapi.ReleaseStoring {
		last.State = jailapi.ReleaseStored
		err = r.save(ctx, last)
	}

	return last.status(), err
}

// Abandon is called when the client that began the numbered deployment has disconnected. If the
// client had not called Complete and automatic rollback is enabled, the deployment is rolled back.
func (r *Releases) Abandon(ctx context.Context, application string, number int) {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := r.latest[application]
	if next := last.interrupted(); last.Number == number && next.State != last.State {
		r.beginRollback(ctx, next)
	}
}

// RollBack begins to return an application to its previous release. The wanted argument gives the reason for the
// rollback, and is empty if an operator has asked for it. An operator's rollback also returns the jails that have data,
// and may follow an automatic rollback that has left something to do.
func (r *Releases) RollBack(ctx context.Context, application string, wanted jailapi.Rollback) (none jailapi.Release, err error) {
	failure := wanted.Failure

	datasets, err := r.manager.options.Driver.Datasets.List(ctx)
	if err != nil && failure == "" {
		return none, fmt.Errorf("look for the previous images: %w", err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	last, err := r.find(application)

	switch {
	case err != nil:
		return none, err
	case last.State.IsUndone() && failure != "":
		return last.status(), nil
	case failure != "":
		last.Culprit = wanted.Culprit
		next := last.rollingBack(document.Printable(failure))
		r.beginRollback(ctx, next)

		return next.status(), nil
	}

	if err := last.checkRequest(wanted); err != nil {
		return none, err
	}

	if err := last.checkImages(datasets, r.manager.options.Pool); err != nil {
		return none, err
	}

	next := last.rollingBack(last.Failure)
	next.Request = &rollbackRequest{RestoreData: wanted.RestoreData, RestoreAccess: wanted.RestoreAccess}

	// To complete the rollback of an interrupted release does not make its versions faulty.
	next.Rejected = last.Rejected || !last.State.IsUndone()

	return next.status(), r.save(ctx, next)
}

// checkRequest returns an error if an operator's rollback cannot do what is wanted, or would do nothing.
func (r release) checkRequest(wanted jailapi.Rollback) error {
	restoresData := wanted.RestoreData && r.status().CanRestoreData()
	restoresAccess := wanted.RestoreAccess && len(r.Result.KeptAccess) > 0
	isComplete := len(r.Result.Stateful) == 0 && len(r.Result.Problems) == 0

	switch {
	case r.State == jailapi.ReleaseRollingBack:
		return r.busy()
	case wanted.RestoreData && r.Snapshot == "":
		return jailapi.Conflict.Errorf("release %d of %s has no snapshot, because only keel compose update takes one, and not of libraries: "+
			"leave out --restore-data, and restore a snapshot or a backup with keel volume restore", r.Number, r.Application)
	case r.State == jailapi.ReleaseRolledBack && isComplete && !restoresData && !restoresAccess:
		return jailapi.Conflict.Errorf("release %d of %s has been rolled back already, "+
			"and Keel keeps no earlier release: deploy the version that you want with keel compose up",
			r.Number, r.Application)
	default:
		return nil
	}
}

// checkImages returns an error if a rollback would lack the image of a previous version.
func (r release) checkImages(datasets map[string]driver.Dataset, pool string) error {
	for _, name := range r.changedJails() {
		change := r.Changes[name]
		if change.Previous == nil || change.IsJob {
			continue
		}

		if _, exists := datasets[imageDataset(pool, change.Previous.imageID())]; !exists {
			return jailapi.Conflict.Errorf("cannot roll back jail %s, because its previous image %s has been removed: "+
				"deploy that image with keel compose up", name, change.Previous.Spec.Spec.Image)
		}
	}

	return nil
}

// Acknowledge implements jailapi.AcknowledgeRelease. A jail that still runs a failed version keeps reporting that.
func (r *Releases) Acknowledge(ctx context.Context, application string) error {
	members := r.manager.registry.membersOf(application)
	if len(members) == 0 {
		return jailapi.NotFound.Errorf("there is no application %s: keel compose ls lists them", document.Quote(application))
	}

	for name := range members {
		_, err := r.manager.workers.submit(ctx, name, func(ctx context.Context, w *worker) error {
			record, err := w.record()
			if err == nil && !record.Rollout.hasFailed() {
				_, err = w.update(ctx, record.withoutFailure())
			}

			return err
		})
		if err != nil {
			return err
		}
	}

	return r.edit(ctx, application, func(last *release) {
		last.Acknowledged = true
		last.EarlierRejections = last.EarlierRejections.acknowledged()
	})
}

// edit applies change to the latest release of an application, if there is one, and saves the result.
func (r *Releases) edit(ctx context.Context, application string, change func(*release)) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	last, exists := r.latest[application]
	if !exists {
		return nil
	}

	change(&last)

	return r.save(ctx, last)
}

// noteFailure is called when the update of a jail has failed. It begins to roll back the whole
// deployment that contained the update, if automatic rollback is enabled for both the deployment
// and the jail.
func (r *Releases) noteFailure(ctx context.Context, failed Record, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := r.latest[failed.Spec.Metadata.Application()]
	if !last.Automatic || last.State.IsUndone() || !last.puts(failed).Automatic {
		return
	}

	if failed.Trial != nil && failed.Trial.Snapshot != "" {
		isLeftOut := func(name string) bool { return !slices.Contains(triedVolumes(failed), name) }
		last.DataRestored = !slices.ContainsFunc(last.Volumes, isLeftOut)
	}

	last.Culprit = failed.name()
	r.beginRollback(ctx, last.rollingBack(fmt.Sprintf("%s has failed: %s", failed.name(), reason)))
}

// isRejectedJob reports whether the named jail is a one-time job, such as a migration, from a
// deployment that was rolled back as faulty. A rollback leaves such a job in place, because
// applying the job's old definition would run the old job again.
func (r *Releases) isRejectedJob(name string) bool {
	current, _ := r.manager.registry.get(name)
	if current.record.Spec == nil {
		return false
	}

	rejected := r.last(current.record.Spec.Metadata.Application()).rejections()[name]

	return rejected.IsJob && rejected.Version == current.record.version()
}

// previousImages returns the digests of the images that a rollback would need.
func (r *Releases) previousImages() (digests []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, last := range r.latest {
		for _, change := range last.Changes {
			if change.Previous != nil && change.Previous.Image != nil {
				digests = append(digests, change.Previous.Image.Digest)
			}
		}
	}

	return digests
}

// run starts the rollbacks, and removes the records of applications that are gone, until ctx is done.
func (r *Releases) run(ctx context.Context) {
	for {
		r.startRollbacks()

		if err := r.forgetDeleted(); err != nil {
			r.manager.options.Done(drift.Result{Target: "releases", Err: err})
		}

		if r.wake.Wait(ctx, time.Minute) != nil {
			return
		}
	}
}

func (r *Releases) startRollbacks() {
	r.mu.Lock()
	defer r.mu.Unlock()

	for application, last := range r.latest {
		if last.State != jailapi.ReleaseRollingBack || r.running[application] || r.requests[application] > 0 {
			continue
		}

		r.running[application] = r.manager.tasks.TryStart(func(ctx context.Context) {
			r.finish(ctx, last, rollback{manager: r.manager, release: last}.run(ctx))
		})
	}
}

// finish records the result of a rollback. If the agent is stopping, the next agent repeats the rollback.
func (r *Releases) finish(ctx context.Context, last release, result rollbackResult) {
	if ctx.Err() != nil {
		return
	}

	r.mu.Lock()

	last = r.latest[last.Application] // the rollback may have recorded its progress
	last.State = jailapi.ReleaseRolledBack
	last.Result = result

	err := r.save(ctx, last)
	r.latest[last.Application] = last // even if save failed: repeating the rollback after a restart is harmless
	delete(r.running, last.Application)
	r.mu.Unlock()

	text := fmt.Sprintf("roll back release %d (%s)", last.Number, cmp.Or(last.Failure, "on request"))
	step := drift.Outcome{Step: drift.Step{Text: text}, Changed: true}

	r.manager.options.Done(drift.Result{Target: "application/" + last.Application, Steps: []drift.Outcome{step}, Err: err})
}

// forgetDeleted removes the releases of applications that have no jail left, so that the old Secret values in those
// releases do not remain on disk.
func (r *Releases) forgetDeleted() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	inUse := map[string]bool{}

	for _, e := range r.manager.registry.all() {
		if e.readErr != nil {
			return nil // the jail may belong to any application
		}

		if !isOneOff(e.record.Spec) {
			inUse[e.record.Spec.Metadata.Application()] = true
		}
	}

	for application := range r.unreadable {
		if inUse[application] {
			continue
		}

		if err := r.forget(application); err != nil {
			return err
		}
	}

	for application, last := range r.latest {
		// A release may remove the only jail of an application before it adds another.
		isOver := last.State == jailapi.ReleaseStored || last.State == jailapi.ReleaseRolledBack
		if inUse[application] || !isOver {
			continue
		}

		if err := r.forget(application); err != nil {
			return err
		}
	}

	return nil
}
