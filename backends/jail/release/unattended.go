package release

import (
	"context"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

// BeginUnattended is like Begin, for a deployment that no operator watches. Such a deployment is always rolled back if
// it fails, never retries a version that was rolled back as faulty, and gains no access to the host. It only begins
// after a snapshot of all data of the application has been taken. The caller must hold the application's lock.
func (r *Controller) BeginUnattended(ctx context.Context, application string, set *jailapi.Set) (none jailapi.Release, err error) {
	options := r.options

	set.Unattended = true

	p, next, err := r.plan(ctx, application, set)
	if err != nil {
		return none, err
	}

	datasets, err := options.Driver.Datasets.List(ctx)
	if err != nil {
		return none, err
	}

	applications, err := r.Updates.List()
	if err != nil {
		return none, err
	}

	u := unattendedPlanner{
		planner:  p,
		options:  options,
		secrets:  r.manager.Secrets.Lookup,
		others:   versionsOutside(r.manager, p.members),
		projects: jailapi.Directories(applications),
	}

	if err := u.check(r.last(application), next, datasets); err != nil {
		return none, err
	}

	scope := p.scopeOfSnapshot(datasets, options.Pool)
	if err := scope.checkComplete(); err != nil {
		return none, err
	}

	next.Automatic = true
	next.Unattended = true

	holder := u.holderOnTrial()
	if change, isChanged := next.Changes[holder]; isChanged {
		change.OnTrial = true
		change.Automatic = true
		next.Changes[holder] = change
	}

	return r.begin(ctx, p, next, scope)
}

// An unattendedPlanner decides whether an unattended release is safe, and whether it gets an update trial.
type unattendedPlanner struct {
	planner

	options  manager.Options
	secrets  secret.Lookup
	projects []string
	others   []record.Version // the jails of the host that are not services of the application
}

// check returns an error if the release next must not follow last without an operator.
func (u unattendedPlanner) check(last, next release, datasets map[string]driver.Dataset) error {
	// Another release would replace the only record of the versions and the snapshot that worked.
	if status := last.status(); status.AwaitsDecision() && !last.Acknowledged {
		return jailapi.Conflict.Errorf("release %d has failed, and %s was not rolled back: run the command that keel "+
			"status shows, or let updates continue with keel compose acknowledge", last.Number, strings.Join(status.Stateful, " and "))
	}

	rejected := last.rejections()

	for _, wanted := range u.wanted {
		_, isChanged := next.Changes[wanted.Name()]

		if rejection := rejected.of(u.current(wanted.Name()), wanted); isChanged && rejection.Blocks {
			return jailapi.Conflict.Errorf("%s", rejection.Message)
		}
	}

	access := accessCheck{
		set:       u.set,
		members:   u.deployed(),
		others:    u.others,
		ingresses: next.Ingresses,
		datasets:  datasets,
		pool:      u.options.Pool,
		projects:  u.projects,
		secrets:   u.secrets,
	}

	if err := access.check(); err != nil {
		return err
	}

	rollsBack := func(r record.Version) bool { return r.Spec.Spec.Update.RollsBack() || r.Spec.Spec.UpdateTrial != nil }

	if !slices.ContainsFunc(u.outcome(), rollsBack) && u.holderOnTrial() == "" {
		return jailapi.Conflict.Errorf("application %s would not be rolled back after a failed update: "+
			"remove deploy.update_config.failure_action from a service, or give one x-keel.updateTrial", next.Application)
	}

	return nil
}

// outcome returns the jails of the application as they will be after the release.
func (u unattendedPlanner) outcome() []record.Version {
	all := map[string]record.Version{}

	for _, rec := range slices.Concat(u.deployed(), u.wanted) {
		if !slices.Contains(u.set.Leaving, manager.TargetID(rec.Name())) {
			all[rec.Name()] = rec
		}
	}

	return slices.Collect(maps.Values(all))
}

// holderOnTrial returns the jail that gets an update trial without asking for one, or "". That jail must hold all data
// of the application, which must have no job. In any other application, a trial could return the old version of one
// jail to a database that the new version has migrated.
func (u unattendedPlanner) holderOnTrial() string {
	outcome := u.outcome()
	holders := slices.DeleteFunc(slices.Clone(outcome), func(r record.Version) bool { return !r.Spec.Spec.HasData() })

	mayBeJob := func(r record.Version) bool {
		isNew := u.current(r.Name()).Spec == nil

		return u.isJob(r) || (isNew && r.Spec.Spec.Restart() != apijail.Always)
	}

	if len(holders) != 1 || slices.ContainsFunc(outcome, mayBeJob) || !u.canTry(holders[0], outcome) {
		return ""
	}

	return holders[0].Name()
}

// canTry reports whether a trial could isolate the new version of a jail, test it, and restore all of its data without
// affecting another jail. It reports false if the spec chooses another way to update.
//
// So a service gets no trial if it shares its data, uses the host's network or has order: start-first. Behind an
// Ingress, failure_action: pause turns the trial off too.
func (u unattendedPlanner) canTry(next record.Version, outcome []record.Version) bool {
	spec := &next.Spec.Spec
	current := u.current(next.Name())

	if current.Spec == nil || !record.DataPreventsRollback(&current.Spec.Spec, spec) {
		return false
	}

	hasOptedOut := spec.UpdateTrial != nil || (spec.Update != nil && !spec.Update.AutoRollback)
	probe := next.Workload().ReadinessProbe()
	needsNetwork := (probe == nil && spec.Update.Request() != nil) || (probe != nil && probe.Exec == nil)

	if hasOptedOut || spec.HostNetwork || (needsNetwork && !u.options.ReachesIsolated()) {
		return false
	}

	tried := next
	tried.Spec = new(*next.Spec)
	tried.Spec.Spec.UpdateTrial = &apijail.UpdateTrial{}

	sharesData := func(other record.Version) bool {
		isSeparate := record.CheckVolumesUnshared(tried, other) == nil && volume.CheckDirectories(tried.Spec, other.Spec) == nil

		return other.Name() != next.Name() && !isSeparate
	}

	keepsData := slices.ContainsFunc(next.SnapshotVolumes(), u.members[next.Name()].Record.Latest().HasUsed)

	return keepsData && !slices.ContainsFunc(slices.Concat(outcome, u.others), sharesData)
}
