package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/registryauth"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// A deployment applies a set of documents as one change. It checks all of them first, then removes what leaves,
// stores everything, and waits once. Every step can be repeated, so the next deployment completes one that was
// killed.
//
// The deployment of an application to a single host is also a release. If the agent would roll that release back, the
// deployment proceeds in stages instead, and waits after each.
type deployment struct {
	server  *Client
	env     plugin.Env
	results *report.Results
	plan    *application.Plan

	recreate  []string // the IDs of the workloads whose tags are resolved again
	newRoots  []string // the IDs of those that get a new root even if they are unchanged
	isCompose bool     // what has exited runs again, and a service may crash while the others start
	noStart   bool     // see jailapi.NoStart
	quietPull bool

	application string // only set for a Compose application on a single host
	retry       bool   // the release may repeat one that was rolled back
	release     openRelease

	// start is for the workloads that the plan keeps as they are.
	start func(context.Context, *Client, application.Object) drift.Result

	hasPulled bool // an image was downloaded
	verdicts  verdicts
	blocked   application.Objects // by a dependency that has failed
	failed    application.Objects
}

// applyAll is the Apply of all kinds.
func applyAll(ctx context.Context, env plugin.Env, docs []plugin.Doc, results *report.Results) {
	d := &deployment{server: clientOf(env), env: env, results: results}
	isComplete := env.ReadErr == nil

	var objects application.Objects

	for _, doc := range docs {
		parsed, err := readAny(doc.Value)
		if err != nil {
			results.Add(drift.Result{Target: doc.Source, Err: report.Invalid(err)})
			isComplete = false

			continue
		}

		objects = append(objects, application.Of(parsed))
	}

	d.plan = &application.Plan{Store: objects}
	d.server.logIn(objects)

	if d.server.Recreate {
		d.recreate = objects.IDs()
	}

	// The flag is accepted for a Secret only because it may be meant for a Jail of the same command.
	hasStrayNode := d.server.Node != "" && len(objects.OfKind(apijail.Kind)) == 0

	switch {
	case hasStrayNode:
		d.refuse(d.allRefused(usage("--node only applies to a Jail, because a cluster stores a Secret for all nodes: leave it out")))
	case !isComplete && !results.DryRun:
		d.refuse(nil)
	case len(objects) > 1, len(d.server.login) > 0: // the agent could not pull with it later
		d.planAndRun(ctx)
	case results.DryRun:
		d.warnOfDroppedBackups(ctx)
		d.preview(ctx)
	default: // the server checks it anyway
		d.warnOfDowntime(ctx)
		d.warnOfDroppedBackups(ctx)
		d.storeAndWait(ctx, application.Stage{Store: objects})
	}
}

func readAny(value *document.Value) (any, error) {
	switch value.Get("kind").Text {
	case apijail.SecretKind:
		return apijail.ReadSecret(value)
	case apijail.ServiceKind:
		return apijail.ReadService(value)
	case apijail.IngressKind:
		return apijail.ReadIngress(value)
	default:
		return apijail.Read(value)
	}
}

// planAndRun deploys documents that need not be a whole application.
func (d *deployment) planAndRun(ctx context.Context) {
	existing, err := d.server.withoutNode().workloads(ctx)
	if err == nil {
		err = d.makePlan(application.Request{Objects: d.plan.Store}, existing)
	}

	switch {
	case err != nil:
		d.refuse(d.allRefused(err))
	case d.results.DryRun:
		d.preview(ctx)
	default:
		d.run(ctx)
	}
}

// warnOfDroppedBackups is for a single document. It lists the other workloads only if this one has a backup.
func (d *deployment) warnOfDroppedBackups(ctx context.Context) {
	server := d.server.withoutNode()

	for _, o := range d.plan.Store.Where(application.Object.IsWorkload) {
		if !slices.ContainsFunc(server.storedVolumes(ctx, o), hasBackup) {
			continue
		}

		existing, err := server.workloads(ctx)
		if err == nil {
			err = d.makePlan(application.Request{Objects: d.plan.Store}, existing)
		}

		if err != nil {
			warn(d.env, "whether this drops a backup is unknown: "+report.OneLine(err))
		}
	}
}

func hasBackup(v apijail.Volume) bool { return v.Backup.IsSet() }

// storedVolumes returns those of a workload. It may be new, and the next request reports any other error.
func (c *Client) storedVolumes(ctx context.Context, o application.Object) []apijail.Volume {
	if o.Kind == apijail.ServiceKind {
		service, _ := fetch[clusterapi.Service](ctx, c, jailapi.GetService, o.Name, nil)

		return service.Volumes
	}

	jail, _ := fetch[jailapi.JailStatus](ctx, c, jailapi.GetJail, o.Name, nil)
	if jail.Record.Spec == nil {
		return nil
	}

	return jail.Record.Spec.Spec.Volumes
}

func (d *deployment) makePlan(request application.Request, existing application.Objects) error {
	plan, err := application.NewPlan(request, existing)
	if err != nil {
		return &report.ExitError{Code: report.ExitConflict, Err: err}
	}

	d.plan = plan

	for _, warning := range plan.Warnings {
		warn(d.env, warning)
	}

	return nil
}

func warn(env plugin.Env, text string) {
	_, _ = fmt.Fprintf(env.Err, "Warning: %s\n", document.Printable(text))
}

// run carries out the plan, and reports whether all documents were stored.
func (d *deployment) run(ctx context.Context) bool {
	verdicts := d.pull(ctx, d.set())
	if !verdicts.anyRefused() {
		verdicts = d.check(ctx)
		verdicts.warn(d.env)
	}

	if verdicts.anyRefused() || ctx.Err() != nil {
		d.refuse(verdicts)
		return false
	}

	d.verdicts = verdicts
	defer d.endRelease(ctx)

	if err := d.beginRelease(ctx); err != nil {
		d.results.Add(drift.Result{Target: applicationID(d.application), Err: err})
		d.refuse(nil)

		return false
	}

	stages := []application.Stage{{Remove: d.plan.Remove, Store: d.plan.Store}}

	var removeLast application.Objects
	if d.release.Automatic {
		stages, removeLast = d.plan.Stages()
	}

	d.noteStatefulServices()
	d.noteNewAccess(verdicts)

	if !d.storeAndWait(ctx, stages...) {
		return false
	}

	// A failed update may go back to a version that needs them.
	if len(d.failed) == 0 && d.remove(ctx, removeLast) {
		d.prune(ctx)
	}

	return true
}

// refuse reports that no document was stored.
func (d *deployment) refuse(verdicts verdicts) {
	for _, o := range d.plan.Store {
		if err := verdicts[o.ID()].refusal; err != nil {
			d.results.Add(drift.Result{Target: o.ID(), Err: d.explain(o, err)})
		} else {
			d.results.NotStarted(o.ID())
		}
	}
}

// explain names the service of the Compose file that an error is about.
func (d *deployment) explain(o application.Object, err error) error {
	if err == nil || !d.isCompose || o.Component() == "" {
		return err
	}

	return serviceError{service: o.Component(), err: err}
}

// A serviceError is an error about a document, in the terms of the Compose file.
type serviceError struct {
	service string
	err     error
}

func (e serviceError) Error() string {
	return "services." + e.service + ": " + compose.InComposeTerms(e.err.Error())
}

func (e serviceError) Unwrap() error { return e.err }

// logIn lends the user's registry logins to an agent on this host, for the requests of this command.
func (c *Client) logIn(objects application.Objects) {
	if c.Context == "" {
		c.login = registryauth.OfUser(objects.Images()...)
	}
}

// remove deletes objects, and reports whether all are gone.
func (d *deployment) remove(ctx context.Context, leaving application.Objects) bool {
	d.results.Deleting = true
	defer func() { d.results.Deleting = false }()

	return inStopOrder(ctx, d.env, leaving, d.results, deleteObject)
}

func (d *deployment) prune(ctx context.Context) {
	d.results.Deleting = true
	defer func() { d.results.Deleting = false }()

	for _, o := range d.plan.Prune {
		if result := deleteObject(ctx, d.env, o); result.Changed || result.Err != nil {
			d.results.Add(result)
		}
	}
}

// A storedObject is a document that the server has accepted, unless the Result has an error.
type storedObject struct {
	drift.Result

	await func(context.Context) error
}

// storeAndWait reports whether all documents were stored, and the release has not failed.
func (d *deployment) storeAndWait(ctx context.Context, stages ...application.Stage) bool {
	backups := watchBackups(ctx, d)

	for i, stage := range stages {
		isLast := i == len(stages)-1

		isStored := d.makeRoom(ctx, stage, i == 0) && d.carryOut(ctx, stage, isLast, backups)
		isInterrupted := !isLast && ctx.Err() != nil

		if !isStored || isInterrupted || d.release.failure != "" {
			for _, later := range stages[i+1:] {
				d.reportNotStarted(later.Store)
			}

			return false
		}
	}

	ctx, cancel := d.server.withTimeout(ctx)
	defer cancel()

	backups.report(ctx)

	return true
}

// makeRoom reports whether everything that is in the way of a stage is gone or stopped.
func (d *deployment) makeRoom(ctx context.Context, stage application.Stage, isFirst bool) bool {
	hasRoom := d.remove(ctx, stage.Remove)
	if hasRoom && isFirst {
		hasRoom = inStopOrder(ctx, d.env, d.plan.Stop, d.results, stopWorkload)
	}

	if !hasRoom {
		d.reportNotStarted(stage.Store)
	}

	return hasRoom
}

// carryOut stores the documents of a stage and waits for them. It reports whether all were stored.
func (d *deployment) carryOut(ctx context.Context, stage application.Stage, isLast bool, backups backupWatch) bool {
	// An interrupt must not leave new passwords with half of the services.
	storing := ctx
	if len(d.plan.Store) > 1 {
		storing = context.WithoutCancel(ctx)
	}

	var stored []storedObject

	for i, o := range stage.Store {
		next := d.store(storing, o)
		next.Err = d.explain(o, next.Err)
		stored = append(stored, next)

		if next.Err != nil {
			d.reportStored(stored)
			d.reportNotStarted(stage.Store[i+1:])

			return false
		}
	}

	if isLast {
		if err := d.completeRelease(storing); err != nil {
			d.reportStored(stored)
			d.results.Add(drift.Result{Target: applicationID(d.application), Err: err})

			return false
		}
	}

	ctx, cancel := d.server.withTimeout(ctx)
	defer cancel()

	for i, o := range stage.Store {
		err := d.await(ctx, o, stored[i])
		d.release.noteResult(o, err)

		result := stored[i].Result
		result.Err = d.explain(o, err)
		d.results.Add(result)
		backups.advise(ctx, o)

		if err != nil {
			d.failed = append(d.failed, o)
		}
	}

	d.nameServicesToUndo(stored)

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

// lastLook is the time that each object gets after the timeout, so that only the slow ones are blamed.
const lastLook = time.Second

func (d *deployment) await(ctx context.Context, o application.Object, stored storedObject) error {
	for _, failed := range d.failed {
		condition := application.Objects{o}.Needs(failed)

		cannotBeMet := condition != apijail.Started || d.blocked.Has(failed)
		if condition != "" && cannotBeMet {
			d.blocked = append(d.blocked, o)

			return fmt.Errorf("its dependency %s has failed: a new version starts once that works", failed.ID())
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

func (d *deployment) store(ctx context.Context, o application.Object) storedObject {
	if !o.IsDeclared() {
		return d.keep(o)
	}

	switch o.Kind {
	case apijail.SecretKind:
		return d.storeSecret(ctx, o)
	case apijail.ServiceKind:
		return d.storeService(ctx, o)
	case apijail.IngressKind:
		return ingresses().store(ctx, d.env, d.server, o)
	default:
		return d.storeJail(ctx, o)
	}
}

// keep starts a workload when it is awaited, which is after its dependencies.
func (d *deployment) keep(o application.Object) storedObject {
	starts := o.IsWorkload() && !d.noStart

	await := func(ctx context.Context) error {
		if !starts {
			return nil
		}

		s := *d.server
		s.goal = goal{condition: d.plan.Store.Needs(o), mayCrash: true}

		return d.start(ctx, &s, o).Err
	}

	return storedObject{Result: drift.Result{Target: o.ID(), Changed: starts && !o.MayRun()}, await: await}
}

// withQuery returns settings whose requests have these parameters.
func (c Client) withQuery(query url.Values) *Client {
	c.query = "?" + query.Encode()

	return &c
}

func (d *deployment) queryOf(o application.Object) url.Values {
	return url.Values{
		"recreate":        {strconv.FormatBool(slices.Contains(d.recreate, o.ID()))},
		jailapi.Start:     {strconv.FormatBool(d.isCompose && !d.noStart)},
		jailapi.NoStart:   {strconv.FormatBool(d.noStart)},
		jailapi.Grace:     {d.server.grace},
		jailapi.NewRoot:   {strconv.FormatBool(slices.Contains(d.newRoots, o.ID()))},
		jailapi.Replacing: d.plan.PortHolders(o).IDs(),
	}
}

func (d *deployment) storeService(ctx context.Context, o application.Object) storedObject {
	s := d.server.withQuery(d.queryOf(o))
	s.Wait = s.Wait || d.isCompose // until then, the update may be rolled back

	return d.explainingFailure(ctx, o, services().store(ctx, d.env, s, o))
}

// putJail sends nothing for an unchanged service that runs, unless the command waits for proof. The agent would only
// observe it, as it does every few seconds anyway, and restart it if necessary.
func (d *deployment) putJail(ctx context.Context, o application.Object) (jailapi.Applied, error) {
	old, exists := d.plan.Existing(o)

	isUnchanged := d.verdicts[o.ID()].unchanged && !slices.Contains(d.newRoots, o.ID())
	staysUp := exists && old.Jails[0].Running && old.Jails[0].LastError == "" && !old.Jails[0].Monitoring && o.Spec.Restart() == apijail.Always

	if isUnchanged && staysUp && d.isCompose && !d.server.Wait {
		return jailapi.Applied{JailStatus: old.Jails[0]}, nil
	}

	return fetch[jailapi.Applied](ctx, d.server.withQuery(d.queryOf(o)), jailapi.PutJail, o.Name, o.Document)
}

func (d *deployment) storeJail(ctx context.Context, o application.Object) storedObject {
	applied, err := d.putJail(ctx, o)
	result := drift.Result{Target: o.ID(), Changed: applied.Changed, Steps: outcomes(applied.Steps), Err: err}

	s := *d.server
	s.goal = goal{
		condition:       d.plan.Store.Needs(o),
		hasDependencies: len(d.plan.Store.Where(o.DependsOn)) == len(o.Spec.DependsOn),
		mayCrash:        d.isCompose,
	}

	await := func(ctx context.Context) error {
		if d.noStart && !applied.Changed {
			return nil
		}

		// The others have been stored meanwhile.
		isStale := len(d.plan.Store) > 1

		err := s.follow(ctx, d.env, jailapi.PutJail, o.Document, &applied.JailStatus, isStale)
		if err != nil && o.Spec.Update != nil {
			d.printFailedOutput(ctx, o)
		}

		return err
	}

	return storedObject{Result: result, await: await}
}
