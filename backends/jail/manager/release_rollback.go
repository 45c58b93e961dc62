package manager

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	// rollbackTimeout is how long a rollback waits for the previous versions to run. No other command can change the
	// application during that time.
	rollbackTimeout = 15 * time.Minute

	rollbackInterval = 100 * time.Millisecond
)

// A rollback undoes the latest deployment of an application, by applying the previous definition of
// each jail as an ordinary update. Every step can be repeated, so a restarted agent simply starts
// over.
type rollback struct {
	manager *Manager
	release release

	// guards are the Ingresses that have replaced a published port. See withoutReplacedPorts.
	guards []*apijail.Ingress
}

// run performs the rollback. It restores the data if an operator has asked for that, then the previous definitions of
// the jails, then those of the Ingresses. It stops the jails that the deployment had added, and ends by observing
// whether the application works.
func (r rollback) run(ctx context.Context) (result rollbackResult) {
	note := func(name string, err error) {
		result.Problems = append(result.Problems, name+": "+report.OneLine(err))
	}

	// Whether a jail needs a surge replica depends on whether the jail works. An agent that has just started must first
	// observe that.
	_ = wait.Poll{Interval: rollbackInterval, Timeout: interval}.Until(ctx, func() (bool, error) {
		return r.manager.Observed(), nil
	})

	r = r.keepingPortsClosed()

	if r.options().RestoreData && !r.release.DataRestored {
		if err := (dataRestore{r}).run(ctx); err != nil {
			result = r.release.Result
			result.Problems = nil
			result.Stateful = r.statefulJails()
			note("the data was not restored, so nothing was rolled back", err)

			return result
		}
	}

	waiting, cancel := context.WithTimeout(ctx, rollbackTimeout)
	defer cancel()

	var restoring []string

	for _, name := range r.release.changedJails() {
		r.awaitTrial(waiting, name)

		isRestoring, err := r.restore(ctx, name)
		if err != nil {
			note(name, err)
		} else if isRestoring {
			restoring = append(restoring, name)
		}
	}

	for _, name := range restoring {
		if err := r.await(waiting, name); err != nil {
			note(name, err)
		} else {
			result.Restored = append(result.Restored, name)
		}
	}

	keptAccess, err := r.restoreIngresses(ctx)
	if err != nil {
		note("the Ingresses", err)
	}

	result.KeptAccess = keptAccess

	for _, name := range r.release.changedJails() {
		isStopped, err := r.stopIfAdded(ctx, name)
		if err != nil {
			note(name, err)
		} else if isStopped {
			result.Stopped = append(result.Stopped, name)
		}
	}

	result.Stateful = r.statefulJails()

	for _, name := range result.Stateful {
		if err := r.checkNewVersion(waiting, name); err != nil {
			note(name, err)
		}
	}

	if len(result.Problems) == 0 {
		result.Problems = r.checkSites(waiting)
	}

	return result
}

// options returns what an operator has asked for, or the zero value in an automatic rollback.
func (r rollback) options() rollbackRequest { return *cmp.Or(r.release.Request, &rollbackRequest{}) }

// awaitTrial waits until a jail with data has been replaced, and its update trial is over. The trial decides which
// version fits the data.
func (r rollback) awaitTrial(ctx context.Context, name string) {
	// After a timeout, the later steps report what the jail is doing.
	_ = wait.Poll{Interval: rollbackInterval}.Until(ctx, func() (bool, error) {
		current, _ := r.manager.registry.get(name)
		record := current.record

		isOnTrial := record.Trial != nil && (record.Trial.isUnderWay() || record.Phase.wantsRunning())
		isUndecided := (isOnTrial || record.Phase == Replacing) && !current.status.Blocked

		return !r.release.Changes[name].updatesData() || !isUndecided, nil
	})
}

// statefulJails returns the jails with data that still have the version of the release.
func (r rollback) statefulJails() (names []string) {
	for _, name := range r.release.changedJails() {
		change := r.release.Changes[name]
		current, _ := r.manager.registry.get(name)

		if change.updatesData() && current.record.Spec != nil && current.record.latest().version() == change.Version {
			names = append(names, name)
		}
	}

	return names
}

// checkNewVersion returns an error if a jail that the rollback has left on its new version does not work.
func (r rollback) checkNewVersion(ctx context.Context, name string) error {
	record, status, _ := r.settle(ctx, name) // after a timeout, the status says what the jail is doing

	if record.Rollout.hasFailed() || (!status.Ready && !status.Record.Stopped) {
		return fmt.Errorf("the new version is still in place, because it may have changed its data, and does not work: %s",
			cmp.Or(status.Cause(), r.release.Failure, string(status.Phase)))
	}

	return nil
}

// checkSites returns one sentence for each site that answered before the release, and that does not answer within the
// time which a new version would get.
func (r rollback) checkSites(ctx context.Context) (failures []string) {
	poll := wait.Poll{Interval: time.Second, Timeout: seconds(apijail.DefaultProgressDeadlineSeconds)}

	_ = poll.Until(ctx, func() (bool, error) { // a timeout leaves the failures
		failures = r.manager.visitor().failures(ctx, r.release.Sites)

		return len(failures) == 0, nil
	})

	return failures
}

// restore begins to return the named jail to its definition from before the deployment, and reports
// whether the caller should wait for the jail to come up. It skips jails that cannot be rolled
// back, such as new jails. It returns an updated jail with data only on request.
func (r rollback) restore(ctx context.Context, name string) (isRestoring bool, err error) {
	change := r.release.Changes[name]
	if change.Previous == nil {
		return false, nil
	}

	current, exists := r.manager.registry.get(name)
	if current.readErr != nil {
		return false, current.readErr
	}

	previous := change.Previous
	isUntouched := exists && current.record.Phase != Replacing && current.record.version() == previous.version()
	mayUseData := !change.HasData || (change.updatesData() && r.release.isOnRequest())
	isReversible := r.release.undoes(change) && mayUseData && !change.IsJob
	wasDeletedSince := !exists && change.Version != ""

	if wasDeletedSince || (!isUntouched && !isReversible) {
		return false, nil
	}

	if change.HasData && !isUntouched {
		if err := r.checkWriters(current.record, previous); err != nil {
			return false, err
		}
	}

	err = r.manager.takePorts(ctx, previous.Spec, r.portHolders(previous), func() error {
		_, err := r.manager.workers.submit(ctx, name, func(ctx context.Context, w *worker) error {
			return r.admit(ctx, w, change)
		})

		return err
	})

	return !change.IsJob, err
}

// checkWriters returns an error if the previous version of a jail would write to data that the release has handed over
// to another jail. Two databases must not run on the same files.
func (r rollback) checkWriters(current Record, previous *Record) error {
	for _, v := range previous.Spec.Spec.Volumes {
		writesIt := func(record Record) bool {
			return slices.ContainsFunc(record.Spec.Spec.Volumes, func(its apijail.Volume) bool {
				return its.Name == v.Name && !its.ReadOnly
			})
		}

		if !v.ReadOnly && !writesIt(current) && slices.ContainsFunc(r.manager.registry.records(), writesIt) {
			return fmt.Errorf("another jail now writes to volume %s: deploy the previous Compose file with keel compose up", v.Name)
		}
	}

	return nil
}

// portHolders returns the IDs of the other jails in the deployment that occupy a host port which a
// jail needs in order to return to its previous definition.
func (r rollback) portHolders(previous *Record) (ids []string) {
	isNeeded := func(port apijail.Port) bool { return slices.ContainsFunc(previous.Spec.Spec.Ports, port.Conflicts) }

	for _, other := range r.manager.registry.records() {
		_, isChanged := r.release.Changes[other.name()]

		if isChanged && other.name() != previous.name() && slices.ContainsFunc(other.Spec.Spec.Ports, isNeeded) {
			ids = append(ids, targetID(other.name()))
		}
	}

	return ids
}

// admit validates and stores change.Previous, the definition from before the deployment, as the
// wanted state of w's jail. The caller must hold the jail's lock.
func (r rollback) admit(ctx context.Context, w *worker, change jailChange) error {
	previous := change.Previous
	current, err := w.record()

	// The jail has not got its new version yet, or is returning to the previous one by itself.
	if err == nil && current.latest().version() == previous.version() {
		next := current.withLatest(func(latest Record) Record {
			if r.release.isOnRequest() {
				latest = latest.withoutFailure()
			}

			// The cause of an earlier failure may be gone, for example with the data. So observe the version again.
			if r.release.isOnRequest() && latest.Rollout.hasFailed() {
				latest.Rollout = &Rollout{}
			}

			return latest.keepingItsSecrets(w.pool.secrets)
		})

		if r.options().RestoreData && !change.WasStopped && !change.IsJob {
			next = next.resumedIf(true).released()
		}

		_, err := w.update(ctx, next)

		return err
	}

	amend := func(latest Record) Record {
		// The dependencies include the jobs of the failed release, which may never succeed.
		latest.AwaitsDependencies = false

		if !r.release.isOnRequest() {
			latest.FailedOutput = current.latest().FailedOutput
			latest.FailedUpdate = "the release was rolled back, because " + r.release.Failure
		}

		// If the previous version fails too, the rejected one must not come back.
		if latest.Rollout != nil {
			latest = latest.withRollout(func(rollout *Rollout) { rollout.Previous = nil })
		}

		return latest.keepingItsSecrets(w.pool.secrets)
	}

	_, err = w.admit(ctx, request{
		jail:     previous.Spec,
		image:    previous.Image,
		secrets:  previous.Secrets,
		start:    !change.WasStopped && !change.IsJob,
		rollback: amend,
	})

	return err
}

// withLatest returns a copy of r with change applied to the jail's newest definition. That is
// r.Next if the jail is about to be recreated, and otherwise r itself.
func (r Record) withLatest(change func(Record) Record) Record {
	if r.Next == nil {
		return change(r)
	}

	r.Next = new(change(*r.Next))

	return r
}

// settle waits until a jail's update is over, and the jail is either ready or has had its time to become ready.
func (r rollback) settle(ctx context.Context, name string) (record Record, status jailapi.JailStatus, err error) {
	var unreadySince time.Time

	err = wait.Poll{Interval: rollbackInterval}.Until(ctx, func() (bool, error) {
		current, exists := r.manager.registry.get(name)
		if !exists || current.readErr != nil {
			return true, cmp.Or(current.readErr, error(jailapi.NotFound.Errorf("the jail has been deleted")))
		}

		record = current.record
		status = r.manager.statusOf(&current)
		isUnobserved := status.Phase == jailapi.Unknown && status.LastError == ""

		if status.Progressing || (status.Monitoring && !status.Blocked) || isUnobserved {
			return false, nil
		}

		now := r.manager.options.Now()
		unreadySince = cmp.Or(unreadySince, now)
		deadline, _ := record.updateTimes()

		isStarting := status.Running && !status.Ready && !status.Unhealthy && !status.Blocked && !record.Rollout.hasFailed()

		return !isStarting || now.Sub(unreadySince) > deadline, nil
	})

	return record, status, err
}

// await returns nil once a jail is back on its previous version and works. Otherwise the error says what went wrong.
func (r rollback) await(ctx context.Context, name string) error {
	record, status, err := r.settle(ctx, name)

	switch {
	case err != nil:
		return fmt.Errorf("the previous version is not running yet: %s", cmp.Or(status.Cause(), err.Error()))
	case record.version() != r.release.Changes[name].Previous.version():
		return fmt.Errorf("the new version is still in place: %s", cmp.Or(status.LastError, status.FailedUpdate, status.Cause()))
	case record.Rollout.hasFailed():
		return fmt.Errorf("the previous version fails too: %s", cmp.Or(status.Cause(), status.FailedUpdate))
	case !status.Running && !record.stoppedByOperator() && !status.HasSucceeded():
		return fmt.Errorf("the previous version is not running: %s", status.Cause())
	case status.Running && !status.Ready:
		return fmt.Errorf("the previous version is not ready: %s", status.Cause())
	default:
		return nil
	}
}

// restoreIngresses restores the Ingresses from before the release, and returns the names of those that keep the
// release's stricter access rules. It keeps the new Ingresses if a previous backend no longer exists, for example
// because a stateful service was renamed.
func (r rollback) restoreIngresses(ctx context.Context) (keptAccess []string, err error) {
	store := r.manager.options.Ingresses
	if store == nil {
		return nil, nil
	}

	current, err := store.OfApplication(r.release.Application)
	if err != nil {
		return nil, err
	}

	var docs []*apijail.Ingress

	for _, previous := range r.release.Ingresses {
		for _, route := range previous.Spec.ServiceRoutes() {
			if _, exists := r.manager.registry.get(route.Backend.Service); !exists {
				return nil, fmt.Errorf("the routes were not rolled back, because their previous backend %s no longer exists",
					route.Backend.Service)
			}
		}

		doc := *previous

		for _, successor := range r.successorsOf(previous, current) {
			if protected, differs := doc.Spec.WithProtectionOf(successor.Spec); differs && !r.options().RestoreAccess {
				doc.Spec = protected
				keptAccess = append(keptAccess, doc.Metadata.Name)
			}
		}

		docs = append(docs, &doc)
	}

	docs, guards := r.withGuards(docs)
	keptAccess = slices.Sorted(slices.Values(append(keptAccess, guards...)))

	if err := store.Restore(ctx, r.release.Application, docs); err != nil {
		return nil, err
	}

	// A release that removes a login also deletes its Secret. Such an Ingress admits nobody.
	for _, doc := range docs {
		if _, problem := secret.PasswordFiles(&doc.Spec, r.manager.Secrets.Lookup); problem != nil {
			err = fmt.Errorf("ingress %s admits nobody: %w", doc.Metadata.Name, problem)
		}
	}

	return slices.Compact(keptAccess), err
}

// successorsOf returns those of the current Ingresses that have taken the place of a previous one. If the release has
// changed the host name, and so the name of the Ingress, these are the Ingresses with only new host names. The rules
// of any other Ingress belong to another site, and could admit that site's visitors.
func (r rollback) successorsOf(previous *apijail.Ingress, current []*apijail.Ingress) (successors []*apijail.Ingress) {
	for _, doc := range current {
		hasSameName := func(other *apijail.Ingress) bool { return other.Metadata.Name == doc.Metadata.Name }
		isSameSite := func(other *apijail.Ingress) bool { return hasSameName(other) || sharesHost(doc, other) }

		switch {
		case hasSameName(previous):
			return []*apijail.Ingress{doc}
		case isSameSite(previous), !slices.ContainsFunc(r.release.Ingresses, isSameSite):
			successors = append(successors, doc)
		}
	}

	return successors
}

// stopIfAdded stops a jail that the previous release did not have. The jail is not deleted, so its log remains.
func (r rollback) stopIfAdded(ctx context.Context, name string) (isStopped bool, err error) {
	change := r.release.Changes[name]
	current, exists := r.manager.registry.get(name)
	traffic := r.manager.options.Traffic

	isAdded := exists && change.Previous == nil && r.release.undoes(change)
	mustStay := change.HasData || change.IsJob || current.record.Phase == Finished || (traffic != nil && traffic.IsBackend(name))

	if !isAdded || mustStay {
		return false, nil
	}

	_, err = r.manager.Stop(ctx, name)

	return true, err
}
