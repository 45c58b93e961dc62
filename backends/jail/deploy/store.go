package deploy

import (
	"context"
	"net/url"
	"slices"
	"strconv"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/client"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/core/drift"
)

// A storedObject is the result of sending one document to the server. Unless the Result has an error, the server has
// accepted the document, and the await field is a function that waits until the document has taken effect.
type storedObject struct {
	drift.Result

	await func(context.Context) error
}

// storeAll sends documents to the server in their order, and those of independent jails together. It reports whether all
// were stored, and returns the results of those that were tried.
func (d *deployment) storeAll(ctx context.Context, objects application.Objects) (stored []storedObject, isStored bool) {
	// A cluster places jails in the order of their documents, and a port changes hands in that order too.
	mayOverlap := func(earlier, later application.Object) bool {
		return d.application != "" && len(d.plan.PortHolders(earlier))+len(d.plan.PortHolders(later)) == 0
	}

	for _, wave := range objects.StartWaves(mayOverlap) {
		results := make([]storedObject, len(wave))
		drift.Parallel(len(wave), maxParallel, func(i int) { results[i] = d.store(ctx, wave[i]) })

		for i, o := range wave {
			results[i].Err = d.explain(o, results[i].Err)

			if results[i].Err == nil && results[i].Changed && o.IsDeclared() {
				d.changed = append(d.changed, o)
			}
		}

		stored = append(stored, results...)

		if slices.ContainsFunc(results, func(result storedObject) bool { return result.Err != nil }) {
			return stored, false
		}
	}

	return stored, true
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
		return d.storeIngress(ctx, o)
	default:
		return d.storeJail(ctx, o)
	}
}

// keep handles an object that the deployment leaves unchanged, so it sends no document to the
// server. For a Jail or Service, the result's await function starts the existing version.
func (d *deployment) keep(o application.Object) storedObject {
	starts := o.IsWorkload() && !d.noStart && !d.verdicts[o.ID()].rejected

	await := func(ctx context.Context) error {
		if !starts {
			return nil
		}

		s := *d.server
		s.Goal = client.Goal{Condition: d.plan.Store.Needs(o), MayCrash: true, LeavesWatch: d.leavesWatch}

		return d.start(ctx, &s, o).Err
	}

	return storedObject{Result: drift.Result{Target: o.ID(), Changed: starts && !o.MayRun()}, await: await}
}

func (d *deployment) queryOf(o application.Object) url.Values {
	return url.Values{
		"recreate":        {strconv.FormatBool(slices.Contains(d.recreate, o.ID()))},
		jailapi.Start:     {strconv.FormatBool(d.isCompose && !d.noStart)},
		jailapi.NoStart:   {strconv.FormatBool(d.noStart)},
		jailapi.Grace:     {d.server.StopGrace},
		jailapi.NewRoot:   {strconv.FormatBool(slices.Contains(d.newRoots, o.ID()))},
		jailapi.Replacing: d.plan.PortHolders(o).IDs(),
	}
}

func (d *deployment) storeService(ctx context.Context, o application.Object) storedObject {
	server := d.server.WithQuery(d.queryOf(o))

	await := func(ctx context.Context) error {
		// Compose always waits, because an unfinished update may still be rolled back.
		if !server.Wait && !d.isCompose {
			return nil
		}

		return client.Services().Await(ctx, d.env, server, o)
	}

	return d.explainingFailure(ctx, o, storedObject{Result: client.Services().Store(ctx, server, o), await: await})
}

func (d *deployment) storeIngress(ctx context.Context, o application.Object) storedObject {
	result := client.Ingresses().Store(ctx, d.server, o)

	// The nodes switch to a new backend some time after the Ingress is stored, and need the former backend until then.
	_, existed := d.plan.Existing(o)
	mustSwitch := d.awaitsSwitch && existed && result.Changed

	await := func(ctx context.Context) error {
		if !d.server.Wait && !mustSwitch {
			return nil
		}

		return client.Ingresses().Await(ctx, d.env, d.server, o)
	}

	return storedObject{Result: result, await: await}
}

// needsNoRequest returns the status of a Compose service that is unchanged and running, unless --wait is given. A
// request would only make the agent observe the jail and restart it if necessary, which it does every few seconds anyway.
func (d *deployment) needsNoRequest(o application.Object) (jailapi.JailStatus, bool) {
	old, exists := d.plan.Existing(o)
	if !exists || !d.isCompose || d.server.Wait {
		return jailapi.JailStatus{}, false
	}

	now := old.Jails[0]

	isUnchanged := d.verdicts[o.ID()].unchanged && !slices.Contains(d.newRoots, o.ID())
	staysUp := now.Running && now.LastError == "" && o.Spec.Restart() == apijail.Always
	isJudged := d.leavesWatch || !now.Monitoring

	return now, isUnchanged && staysUp && isJudged
}

func (d *deployment) storeJail(ctx context.Context, o application.Object) storedObject {
	var err error

	status, isSkipped := d.needsNoRequest(o)

	applied := jailapi.Applied{JailStatus: status}
	if !isSkipped {
		applied, err = client.Fetch[jailapi.Applied](ctx, d.server.WithQuery(d.queryOf(o)), jailapi.PutJail, o.Name, o.Document)
	}

	result := drift.Result{Target: o.ID(), Changed: applied.Changed, Steps: client.Outcomes(applied.Steps), Err: err}

	s := *d.server
	s.Goal = client.Goal{
		Condition:       d.plan.Store.Needs(o),
		HasDependencies: len(d.plan.Store.Where(o.DependsOn)) == len(o.Spec.DependsOn),
		MayCrash:        d.isCompose,
		LeavesWatch:     d.leavesWatch,
	}

	await := func(ctx context.Context) error {
		if d.noStart && !applied.Changed {
			return nil
		}

		// With several documents, the status in the response is out of date, because the other documents were stored in
		// the meantime. They affect an unchanged service only through its dependencies.
		isAffected := !isSkipped || (len(d.changed) > 0 && len(o.Spec.DependsOn) > 0)
		isStale := len(d.plan.Store) > 1 && isAffected

		err := s.Follow(ctx, d.env, jailapi.PutJail, o.Document, &applied.JailStatus, isStale)
		if err != nil && o.Spec.Update != nil {
			d.printFailedOutput(ctx, o)
		}

		return err
	}

	return storedObject{Result: result, await: await}
}
