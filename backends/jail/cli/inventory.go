package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// workloads returns all Jails and Services of the host or cluster. Replicas are not listed separately, but as part of
// their Service.
func (c *Client) workloads(ctx context.Context) (all application.Objects, err error) {
	jails, err := fetch[[]jailapi.JailStatus](ctx, c, jailapi.GetJails, "", nil)
	if err != nil {
		return nil, err
	}

	var services []clusterapi.Service
	if c.Context != "" {
		services, err = fetch[[]clusterapi.Service](ctx, c, jailapi.GetServices, "", nil)
	}

	return application.Reported(jails, services), err
}

// inventory returns all workloads, Secrets and Ingresses of the host or cluster, including those of other applications.
func (p *project) inventory(ctx context.Context) (application.Objects, error) {
	all, err := p.workloads(ctx)
	if err != nil {
		return nil, err
	}

	add := func(kind, name string, labels map[string]string) {
		all = append(all, application.Object{Kind: kind, Metadata: apijail.Metadata{Name: name, Labels: labels}})
	}

	secrets, err := fetch[[]jailapi.SecretStatus](ctx, &p.Client, jailapi.GetSecrets, "", nil)
	if err != nil {
		return nil, err
	}

	for _, secret := range secrets {
		add(apijail.SecretKind, secret.Name, secret.Labels)
	}

	ingresses, err := fetch[[]clusterapi.Ingress](ctx, &p.Client, jailapi.GetIngresses, "", nil)
	for _, ingress := range ingresses {
		add(apijail.IngressKind, ingress.Name, ingress.Labels)
	}

	return all, err
}

// lock acquires the application's lock, and waits while another command holds it. The returned function releases the
// lock, and may be called more than once.
func (p *project) lock(ctx context.Context) (unlock func(), err error) {
	progress := waitPrinter{out: p.env.Err, target: p.name}

	waiting, cancel := p.withTimeout(ctx)
	defer cancel()

	for {
		// The lock lasts as long as this request. The request ignores cancellation, so that an interrupted command
		// keeps the lock until it has finished its current step.
		res, err := p.send(context.WithoutCancel(ctx), jailapi.LockApplication, p.name, "", nil)
		if err == nil {
			return func() { _ = res.Body.Close() }, nil
		}

		if exitCode(err) != report.ExitConflict || wait.Sleep(waiting, pollInterval) != nil {
			return nil, errors.Join(err, ctx.Err())
		}

		progress.print(err.Error())
	}
}

// finishDeletions completes the deletions that a killed command has begun in this application, because no document can
// be applied to an object that is being deleted. It returns the objects that remain.
func (p *project) finishDeletions(ctx context.Context, all application.Objects) (application.Objects, error) {
	deleting := all.Where(func(o application.Object) bool { return o.Deleting && o.Application() == p.name })

	for _, o := range deleting {
		if err := deleteObject(ctx, p.env, o).Err; err != nil {
			return nil, fmt.Errorf("%s: %w", o.ID(), err)
		}
	}

	return all.Where(func(o application.Object) bool { return !deleting.Has(o) }), nil
}

// An action changes one object, and waits until the change is complete.
type action func(context.Context, plugin.Env, application.Object) drift.Result

// maxParallel is how many objects are stopped or deleted at a time.
const maxParallel = 16

// inStopOrder applies an action to all objects, dependants first, and reports whether every action succeeded. After a
// failure it skips the objects that would have been stopped later, because the object that failed to stop may still
// need its dependencies.
func inStopOrder(ctx context.Context, env plugin.Env, all application.Objects, results *report.Results, do action) bool {
	env.Err = &lockedWriter{out: env.Err}

	for _, wave := range all.StopWaves() {
		done := make([]drift.Result, len(wave))
		drift.Parallel(len(wave), maxParallel, func(i int) { done[i] = do(ctx, env, wave[i]) })
		results.Add(done...)

		if slices.ContainsFunc(done, func(result drift.Result) bool { return result.Err != nil }) {
			return false
		}
	}

	return true
}

type lockedWriter struct {
	mu  sync.Mutex
	out io.Writer
}

func (w *lockedWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	return w.out.Write(p)
}

// deleteObject is an action that deletes an object of any kind. It is not an error if the object does not exist, or is
// a Secret that is still in use. Such a Secret is kept.
func deleteObject(ctx context.Context, env plugin.Env, o application.Object) drift.Result {
	waiting := *clientOf(env)
	waiting.Wait = true
	env.Settings = &waiting

	kinds := Kinds()
	kind := kinds[slices.IndexFunc(kinds, func(k plugin.Kind) bool { return k.Name == o.Kind })]

	err := kind.Delete(ctx, env, o.Name)

	isUsedSecret := o.Kind == apijail.SecretKind && exitCode(err) == report.ExitConflict
	if isUsedSecret || exitCode(err) == report.ExitNotFound {
		return drift.Result{Target: o.ID()}
	}

	return drift.Result{Target: o.ID(), Changed: err == nil, Err: err}
}

// stopWorkload is an action that stops a Jail, or scales a Service to zero.
func stopWorkload(ctx context.Context, env plugin.Env, o application.Object) drift.Result {
	s := *clientOf(env)
	s.Wait = false

	switch {
	case o.Kind == apijail.ServiceKind:
		return s.scale(ctx, env, o.Name, 0)
	case o.Jails[0].HasSucceeded() && !o.Jails[0].Waiting:
		// A finished job is left alone, because its dependants need its exit status.
		return drift.Result{Target: o.ID()}
	default:
		return s.control(ctx, env, jailapi.StopJail, o.Name)
	}
}

func (c *Client) scale(ctx context.Context, env plugin.Env, service string, replicas int) drift.Result {
	request := clusterapi.ScaleRequest{Replicas: replicas}

	change, err := fetch[clusterapi.Change](ctx, c, jailapi.ScaleService, service, request)
	if err == nil {
		_, err = c.awaitRollout(ctx, env, service)
	}

	return drift.Result{Target: servicePrefix + service, Changed: change.Changed, Err: err}
}

// groupByApplication adds an APPLICATION column to a table, and sorts the rows by it. It does nothing if no row belongs
// to an application. The callback returns the labels for a given row.
func groupByApplication(listing plugin.Listing, labels func(int) map[string]string) {
	const column = 1

	rows := listing.Rows[1:]

	names := make([]string, len(rows))
	for i := range rows {
		names[i] = labels(i)[apijail.ApplicationLabel]
	}

	if cmp.Or(names...) == "" {
		return
	}

	listing.Rows[0] = slices.Insert(listing.Rows[0], column, "APPLICATION")
	for i := range rows {
		rows[i] = slices.Insert(rows[i], column, names[i])
	}

	slices.SortStableFunc(rows, func(a, b []string) int { return cmp.Compare(a[column], b[column]) })
}
