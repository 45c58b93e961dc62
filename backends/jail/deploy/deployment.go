// Package deploy plans and executes changes of applications, on a single host or in a cluster.
//
// [Apply] deploys the documents of keel apply. A Compose application is a [Project], which [UpSettings.Deploy] deploys,
// [Update] updates unattended, and [Project.RollBack] takes back. All of them store their documents through a
// deployment, so start reading at deployment.run. Only the server judges a new version.
package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// A deployment applies a set of documents as one change. It checks all documents, deletes the
// objects that are no longer wanted, sends the documents to the server, and waits for them to take
// effect. If it is interrupted, running it again completes the change.
//
// On a single host, the agent can roll back a failed deployment of a Compose application. Where
// that rollback is automatic, the documents are sent in stages, with a wait after each stage. A
// cluster uses the same stages, but rolls back only the Services that have failed.
type deployment struct {
	server  *client.Client
	env     plugin.Env
	results *report.Results
	plan    *application.Plan

	recreate  []string // the IDs of the workloads whose tags are resolved again
	newRoots  []string // the IDs of the workloads that get a new root even if they are unchanged
	isCompose bool     // exited workloads run again, and a service may crash while the others start
	noStart   bool     // see jailapi.NoStart
	quietPull bool

	// guardsPorts refuses a new port that would bypass the host's firewall. It is not set for a recovery, which must
	// bring back what has run before.
	guardsPorts bool

	application string // only set for a Compose application on a single host
	retry       bool   // allow repeating a release that was rolled back or has halted
	unattended  bool   // see jailapi.BeginUnattendedRelease
	noSnapshot  bool   // see jailapi.Set
	leavesWatch bool   // return once the services have started, while the agent still judges the release
	release     openRelease

	// beforeRelease, if set, may refuse the deployment once the server has checked the documents. onRollback, if set,
	// is called as soon as this command learns of a rollback.
	beforeRelease func() error
	onRollback    func()

	// amend, if set, corrects the verdicts of a preview.
	amend func(verdicts)

	// start starts a workload that the plan keeps unchanged.
	start func(context.Context, *client.Client, application.Object) drift.Result

	// awaitsSwitch is set if Services are updated or deleted after the Ingresses, which must have left them by then.
	awaitsSwitch bool

	hasPulled bool // an image was downloaded
	verdicts  verdicts
	blocked   application.Objects // the objects that cannot start because a dependency has failed
	failed    application.Objects
	changed   application.Objects // the objects whose new documents the server has stored
}

func (d *deployment) makePlan(request application.Request, existing application.Objects) error {
	plan, err := application.NewPlan(request, existing)
	if err != nil {
		return &report.ExitError{Code: report.ExitConflict, Err: err}
	}

	d.plan = plan

	for _, warning := range plan.Warnings {
		Warn(d.env, warning)
	}

	return nil
}

// run pulls the images and has the server check all documents. If none is refused, it deletes the obsolete objects,
// stores the documents and waits for them. It reports whether all documents were stored.
func (d *deployment) run(ctx context.Context) bool {
	var verdicts verdicts
	if d.mayNeedImages() {
		verdicts = d.pull(ctx, d.set())
	}

	if !verdicts.anyRefused() {
		verdicts = d.check(ctx)
		verdicts.warn(d.env)
	}

	if verdicts.anyRefused() || ctx.Err() != nil {
		d.refuse(verdicts)
		return false
	}

	for _, o := range slices.Clone(d.plan.Store) {
		if verdicts[o.ID()].rejected {
			d.plan.Keep(o)
		}
	}

	d.verdicts = verdicts
	defer d.endRelease(ctx)

	if err := d.beginRelease(ctx); err != nil {
		d.results.Add(drift.Result{Target: applicationID(d.application), Err: err})
		d.refuse(nil)

		return false
	}

	// Unlike keel compose up, an update that changes nothing does not run the jobs again.
	if d.unattended && d.release.Number == 0 {
		// The Secrets in x-keel.secrets belong to no service, so a new password for an Ingress begins no release.
		for _, o := range d.plan.Store.OfKind(apijail.SecretKind) {
			if o.Component() == "" {
				d.results.Add(d.store(ctx, o).Result)
			}
		}

		d.results.Add(drift.Result{Target: applicationID(d.application)})

		return true
	}

	stages := []application.Stage{{Remove: d.plan.Remove, Store: d.plan.Store}}

	var removeLast application.Objects
	if d.isStaged() {
		stages, removeLast = d.plan.Stages()
	}

	d.noteStatefulServices()
	d.noteNewAccess(verdicts)

	lateServices := removeLast.OfKind(apijail.ServiceKind)
	if d.isStaged() {
		lateServices = append(lateServices, stages[len(stages)-1].Store.OfKind(apijail.ServiceKind)...)
	}

	d.awaitsSwitch = len(lateServices) > 0
	defer d.nameServicesToUndo()

	if !d.storeAndWait(ctx, stages...) {
		return false
	}

	// Delete the remaining old objects only if nothing has failed, because a failed update may be rolled back to a
	// version that needs them.
	if len(d.failed) == 0 && d.remove(ctx, removeLast) {
		d.prune(ctx)
	}

	return true
}

// isClusterRelease reports whether keel compose is deploying an application to a cluster.
func (d *deployment) isClusterRelease() bool { return d.isCompose && d.server.Context != "" }

// isStaged reports whether the deployment proceeds in the stages of [application.Plan.Stages].
func (d *deployment) isStaged() bool {
	// An application that is not running has nothing to protect. Its services start together, because a site may need
	// a service that is missing from its depends_on.
	return d.release.Automatic || (d.isClusterRelease() && d.plan.IsUp)
}

// refuse records the results of a deployment that has stored nothing. A document that the server has refused gets that
// error. Every other document is reported as "not started".
func (d *deployment) refuse(verdicts verdicts) {
	for _, o := range d.plan.Store {
		if err := verdicts[o.ID()].refusal; err != nil {
			d.results.Add(drift.Result{Target: o.ID(), Err: d.explain(o, err)})
		} else {
			d.results.NotStarted(o.ID())
		}
	}
}

// explain rewrites an error about a document so that it names the service and the keys of the Compose file. Outside
// keel compose, it returns err unchanged.
func (d *deployment) explain(o application.Object, err error) error {
	if err == nil || !d.isCompose || o.Component() == "" {
		return err
	}

	return serviceError{service: o.Component(), err: err}
}

// A serviceError is an error about a generated document, reworded to name the service and the keys of the Compose file.
type serviceError struct {
	service string
	err     error
}

func (e serviceError) Error() string {
	return "services." + e.service + ": " + compose.InComposeTerms(e.err.Error())
}

func (e serviceError) Unwrap() error { return e.err }

// remove deletes objects, dependants first, and reports whether all deletions succeeded.
func (d *deployment) remove(ctx context.Context, leaving application.Objects) bool {
	d.results.Deleting = true
	defer func() { d.results.Deleting = false }()

	return inStopOrder(ctx, d.env, d.server, leaving, d.results, deleteObject)
}

func (d *deployment) prune(ctx context.Context) {
	d.results.Deleting = true
	defer func() { d.results.Deleting = false }()

	for _, o := range d.plan.Prune {
		if result := deleteObject(ctx, d.env, *d.server, o); result.Changed || result.Err != nil {
			d.results.Add(result)
		}
	}
}

// storeAndWait sends a deployment's documents to the server one stage at a time, and waits for each
// stage to take effect. It stops and returns false if a document cannot be stored, if a stage before
// the last has failed, or if the agent has not accepted a stage. At the end, it reports any backups
// that fail with the new settings.
func (d *deployment) storeAndWait(ctx context.Context, stages ...application.Stage) bool {
	backups := watchBackups(ctx, d)

	stages = slices.DeleteFunc(stages, func(stage application.Stage) bool { return len(stage.Store)+len(stage.Remove) == 0 })
	if len(stages) == 0 {
		stages = []application.Stage{{}} // a release that only removes services is completed too
	}

	for i, stage := range stages {
		isLast := i == len(stages)-1

		// Once no later stage changes anything, the release no longer needs this command.
		completes := !slices.ContainsFunc(stages[i+1:], d.changesAnything)

		isStored := d.makeRoom(ctx, stage, i == 0) && d.carryOut(ctx, stage, completes, backups)
		hasFailedInCluster := d.isClusterRelease() && len(d.failed) > 0
		endsEarly := !isLast && (ctx.Err() != nil || hasFailedInCluster)

		if !isStored || endsEarly || !d.awaitVerdict(ctx) {
			for _, later := range stages[i+1:] {
				d.reportNotStarted(later.Store)
			}

			return false
		}
	}

	ctx, cancel := d.server.WithTimeout(ctx)
	defer cancel()

	backups.report(ctx)

	return true
}

// changesAnything reports whether a stage would delete an object, or store one that differs from the deployed one.
func (d *deployment) changesAnything(stage application.Stage) bool {
	return len(stage.Remove) > 0 || slices.ContainsFunc(stage.Store, func(o application.Object) bool {
		if o.IsWorkload() {
			return !d.verdicts[o.ID()].unchanged || slices.Contains(d.newRoots, o.ID())
		}

		return len(d.verdicts[o.ID()].comparison.Steps) > 0
	})
}

// makeRoom deletes the obsolete objects that must be gone before a stage of the deployment is
// applied. If isFirst is set, it also stops the workloads whose volumes or ports other workloads
// are about to use. It reports whether all of that succeeded.
func (d *deployment) makeRoom(ctx context.Context, stage application.Stage, isFirst bool) bool {
	hasRoom := d.remove(ctx, stage.Remove)
	if hasRoom && isFirst {
		hasRoom = inStopOrder(ctx, d.env, d.server, d.plan.Stop, d.results, stopWorkload)
	}

	if !hasRoom {
		d.reportNotStarted(stage.Store)
	}

	return hasRoom
}

// carryOut stores one group of a deployment's documents (a stage), and waits until they have taken effect. It reports
// whether all were stored.
func (d *deployment) carryOut(ctx context.Context, stage application.Stage, completes bool, backups backupWatch) bool {
	// Once begun, storing ignores an interrupt. Otherwise only some of the services might receive a new password.
	storing := ctx
	if len(d.plan.Store) > 1 {
		storing = context.WithoutCancel(ctx)
	}

	stored, isStored := d.storeAll(storing, stage.Store)
	if !isStored {
		d.reportStored(stored)
		d.reportNotStarted(stage.Store[len(stored):])

		return false
	}

	if completes {
		if err := d.completeRelease(storing); err != nil {
			d.reportStored(stored)
			d.results.Add(drift.Result{Target: applicationID(d.application), Err: err})

			return false
		}
	}

	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	for i, o := range stage.Store {
		err := d.await(ctx, o, stored[i])

		result := stored[i].Result
		result.Err = d.explain(o, err)
		d.results.Add(result)
		backups.advise(ctx, o)

		if err != nil {
			d.failed = append(d.failed, o)
			d.release.isLeft = d.release.isLeft || ctx.Err() != nil
		}
	}

	return true
}

func (d *deployment) reportStored(stored []storedObject) {
	for _, s := range stored {
		d.results.Add(s.Result)
	}
}

func (d *deployment) reportNotStarted(objects application.Objects) {
	for _, o := range objects {
		d.results.NotStarted(o.ID())
	}
}

// lastLook is the extra time that each remaining object gets after a deployment's timeout has
// expired. Without it, one slow object would cause all objects after it to be reported as failed
// too.
const lastLook = time.Second

func (d *deployment) await(ctx context.Context, o application.Object, stored storedObject) error {
	for _, failed := range d.failed {
		condition := application.Objects{o}.Needs(failed)

		cannotBeMet := condition != apijail.Started || d.blocked.Has(failed)
		if condition != "" && cannotBeMet {
			d.blocked = append(d.blocked, o)

			return fmt.Errorf("its dependency %s has failed: the new version starts once the dependency works", failed.ID())
		}
	}

	// An Ingress does not become ready while its backend is down.
	isHopeless := slices.ContainsFunc(d.failed, o.RoutesTo)

	if isHopeless || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		brief, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastLook)
		defer cancel()

		return stored.await(brief)
	}

	return stored.await(ctx)
}
