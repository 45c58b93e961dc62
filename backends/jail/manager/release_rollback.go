package manager

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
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
}

// run performs the rollback. It restores the previous definitions of the jails, then those of the
// Ingresses, and finally stops the jails that the deployment had added.
func (r rollback) run(ctx context.Context) (result rollbackResult) {
	note := func(name string, err error) {
		result.Problems = append(result.Problems, name+": "+report.OneLine(err))
	}

	waiting, cancel := context.WithTimeout(ctx, rollbackTimeout)
	defer cancel()

	// Whether a jail needs a surge replica depends on whether the jail works. An agent that has just started must first
	// observe that.
	_ = wait.Poll{Interval: rollbackInterval, Timeout: interval}.Until(ctx, func() (bool, error) {
		return r.manager.Observed(), nil
	})

	var restoring []string

	for _, name := range r.release.changedJails() {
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

	return result
}

// restore begins to return the named jail to its definition from before the deployment, and reports
// whether the caller should wait for the jail to come up. It skips jails that cannot be rolled
// back, such as new jails and updated jails that keep data.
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
	isReversible := r.release.undoes(change) && !change.HasData && !change.IsJob
	wasDeletedSince := !exists && change.Version != ""

	if wasDeletedSince || (!isUntouched && !isReversible) {
		return false, nil
	}

	err = r.manager.takePorts(ctx, previous.Spec, r.portHolders(previous), func() error {
		_, err := r.manager.workers.submit(ctx, name, func(ctx context.Context, w *worker) error {
			return r.admit(ctx, w, change)
		})

		return err
	})

	return !change.IsJob, err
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
		_, err := w.update(ctx, current.withLatest(func(latest Record) Record {
			return latest.keepingItsSecrets(w.pool.secrets)
		}))

		return err
	}

	amend := func(latest Record) Record {
		// The dependencies include the jobs of the failed release, which may never succeed.
		latest.AwaitsDependencies = false

		if r.release.Failure != "" {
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

// await waits until a jail's update is over and its health has been judged. It returns nil if the jail is then back on
// its previous version, and otherwise an error that says what went wrong.
func (r rollback) await(ctx context.Context, name string) error {
	var current entry
	var status jailapi.JailStatus

	err := wait.Poll{Interval: rollbackInterval}.Until(ctx, func() (bool, error) {
		var exists bool

		current, exists = r.manager.registry.get(name)
		if !exists || current.readErr != nil {
			return true, cmp.Or(current.readErr, error(jailapi.NotFound.Errorf("the jail has been deleted")))
		}

		status = r.manager.statusOf(&current)
		isUnobserved := status.Phase == jailapi.Unknown && status.LastError == ""

		return !status.Progressing && !status.Monitoring && !isUnobserved, nil
	})

	record := current.record

	switch {
	case err != nil:
		return fmt.Errorf("the previous version is not running yet: %s", cmp.Or(status.Cause(), err.Error()))
	case record.version() != r.release.Changes[name].Previous.version():
		return fmt.Errorf("the new version is still in place: %s", cmp.Or(status.LastError, status.FailedUpdate, status.Cause()))
	case record.Rollout.hasFailed():
		return fmt.Errorf("the previous version fails too: %s", cmp.Or(status.Cause(), status.FailedUpdate))
	case !status.Running && !record.stoppedByOperator() && !status.HasSucceeded():
		return fmt.Errorf("the previous version is not running: %s", status.Cause())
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
		for _, route := range previous.Spec.Routes() {
			if _, exists := r.manager.registry.get(route.Backend.Service); !exists {
				return nil, fmt.Errorf("the routes were not rolled back, because their previous backend %s no longer exists",
					route.Backend.Service)
			}
		}

		doc := *previous

		for _, successor := range r.successorsOf(previous, current) {
			if protected, differs := doc.Spec.WithProtectionOf(successor.Spec); differs && !r.release.RestoreAccess {
				doc.Spec = protected
				keptAccess = append(keptAccess, doc.Metadata.Name)
			}
		}

		docs = append(docs, &doc)
	}

	return slices.Compact(keptAccess), store.Restore(ctx, r.release.Application, docs)
}

// successorsOf returns those of the current Ingresses that have taken the place of a previous one. If the release has
// changed the host name, and so the name of the Ingress, these are the Ingresses that the release has added.
func (r rollback) successorsOf(previous *apijail.Ingress, current []*apijail.Ingress) (successors []*apijail.Ingress) {
	for _, doc := range current {
		hasSameName := func(other *apijail.Ingress) bool { return other.Metadata.Name == doc.Metadata.Name }

		switch {
		case hasSameName(previous):
			return []*apijail.Ingress{doc}
		case !slices.ContainsFunc(r.release.Ingresses, hasSameName), doc.CheckHostsAgainst(previous) != nil:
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
