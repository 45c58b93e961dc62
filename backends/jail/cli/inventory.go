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

// workloads returns all Jails and Services of the host or cluster. A replica is part of its Service.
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

// inventory returns the workloads, Secrets and Ingresses.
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

// lock waits until no other command changes the application. unlock may be called more than once.
func (p *project) lock(ctx context.Context) (unlock func(), err error) {
	progress := waitPrinter{out: p.env.Err, target: p.name}

	waiting, cancel := p.withTimeout(ctx)
	defer cancel()

	for {
		// An interrupted command keeps the lock until it has finished its step.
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

// finishDeletions completes what a killed command has begun, because nothing can be applied to it until then. It
// returns the objects that remain.
func (p *project) finishDeletions(ctx context.Context, all application.Objects) (application.Objects, error) {
	deleting := all.Where(func(o application.Object) bool { return o.Deleting && o.Application() == p.name })

	for _, o := range deleting {
		if err := deleteObject(ctx, p.env, o).Err; err != nil {
			return nil, fmt.Errorf("%s: %w", o.ID(), err)
		}
	}

	return all.Where(func(o application.Object) bool { return !deleting.Has(o) }), nil
}

// An action changes one object, and waits for that.
type action func(context.Context, plugin.Env, application.Object) drift.Result

// maxParallel is how many objects are stopped at a time.
const maxParallel = 16

// inStopOrder acts on dependants first, and reports whether all succeeded. After a failure it leaves the rest
// alone, because what has failed may still need them.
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

// deleteObject is an action. It keeps a Secret that something still uses.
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

// stopWorkload is an action. A Service is scaled to zero.
func stopWorkload(ctx context.Context, env plugin.Env, o application.Object) drift.Result {
	s := *clientOf(env)
	s.Wait = false

	switch {
	case o.Kind == apijail.ServiceKind:
		return s.scale(ctx, env, o.Name, 0)
	case o.Jails[0].HasSucceeded() && !o.Jails[0].Waiting: // its dependants need the exit status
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

// groupByApplication sorts a table by application, and adds that column, if any row has one. labels takes the
// index of an object.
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
