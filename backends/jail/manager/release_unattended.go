package manager

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/volume"
)

// BeginUnattended is like Begin, for a deployment that no operator watches. Such a deployment is always rolled back if
// it fails, never retries a version that was rolled back as faulty, and gains no access to the host. It only begins
// after a snapshot of all data of the application has been taken. The caller must hold the application's lock.
func (r *Releases) BeginUnattended(ctx context.Context, application string, set *jailapi.Set) (none jailapi.Release, err error) {
	options := r.manager.options

	planner, next, err := r.plan(ctx, application, set)
	if err != nil {
		return none, err
	}

	datasets, err := options.Driver.Datasets.List(ctx)
	if err != nil {
		return none, err
	}

	applications, err := r.manager.Updates.List()
	if err != nil {
		return none, err
	}

	u := unattendedPlanner{
		releasePlanner: planner,
		options:        options,
		secrets:        r.manager.Secrets.Lookup,
		projects:       jailapi.Directories(applications),
	}

	for _, record := range r.manager.registry.records() {
		if planner.members[record.name()] == nil {
			u.others = append(u.others, record)
		}
	}

	// Refuse before taking a snapshot. Nightly snapshots would otherwise expire the one from before a failure.
	if err := u.check(r.last(application), next, datasets); err != nil {
		return none, err
	}

	scope, err := scopeOfSnapshot(slices.Concat(planner.wanted, planner.deployed()), datasets, options.Pool)
	if err != nil {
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

	var copied int64

	if len(next.Changes) > 0 {
		next.Volumes = scope.volumes

		next.Snapshot, copied, err = r.manager.Volumes.Snapshots.TakeBeforeRelease(ctx, scope.volumes)
		if err != nil {
			return none, fmt.Errorf("the update has not begun, because it needs a snapshot of the volumes: %w", err)
		}
	}

	begun, err := r.begin(ctx, planner, next)
	if begun.Number > 0 {
		begun.SnapshotBytes = copied
		begun.Libraries = scope.libraries
	}

	return begun, err
}

// An unattendedPlanner decides whether an unattended release is safe, and whether it gets an update trial.
type unattendedPlanner struct {
	releasePlanner

	options  *Options
	secrets  secret.Lookup
	projects []string
	others   []Record // the jails of the host that are not services of the application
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
		if _, isChanged := next.Changes[wanted.name()]; isChanged && rejected.blocks(u.current(wanted.name()), wanted) {
			return jailapi.Conflict.Errorf("%s", rejected.explain(wanted.name()))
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

	rollsBack := func(r Record) bool { return r.Spec.Spec.Update.RollsBack() || r.Spec.Spec.UpdateTrial != nil }

	if !slices.ContainsFunc(u.outcome(), rollsBack) && u.holderOnTrial() == "" {
		return jailapi.Conflict.Errorf("application %s would not be rolled back after a failed update: "+
			"give a service deploy.update_config.failure_action: rollback, or x-keel.updateTrial", next.Application)
	}

	return nil
}

// outcome returns the jails of the application as they will be after the release.
func (u unattendedPlanner) outcome() []Record {
	all := map[string]Record{}

	for _, record := range slices.Concat(u.deployed(), u.wanted) {
		if !slices.Contains(u.set.Leaving, targetID(record.name())) {
			all[record.name()] = record
		}
	}

	return slices.Collect(maps.Values(all))
}

// holderOnTrial returns the jail that gets an update trial without asking for one, or "". That jail must hold all data
// of the application, which must have no job. In any other application, a trial could return the old version of one
// jail to a database that the new version has migrated.
func (u unattendedPlanner) holderOnTrial() string {
	outcome := u.outcome()
	holders := slices.DeleteFunc(slices.Clone(outcome), func(r Record) bool { return !r.Spec.Spec.HasData() })

	mayBeJob := func(r Record) bool {
		isNew := u.members[r.name()] == nil

		return u.isJob(r) || (isNew && r.Spec.Spec.Restart() != apijail.Always)
	}

	if len(holders) != 1 || slices.ContainsFunc(outcome, mayBeJob) || !u.canTry(holders[0], outcome) {
		return ""
	}

	return holders[0].name()
}

// canTry reports whether a trial could isolate the new version of a jail, test it, and restore all of its data without
// affecting another jail. It reports false if the spec chooses another way to update.
func (u unattendedPlanner) canTry(next Record, outcome []Record) bool {
	spec := &next.Spec.Spec
	current := u.current(next.name())

	if current.Spec == nil || !dataPreventsRollback(&current.Spec.Spec, spec) {
		return false
	}

	hasOptedOut := spec.UpdateTrial != nil || (spec.Update != nil && !spec.Update.AutoRollback)
	probe := next.workload().ReadinessProbe()
	needsNetwork := (probe == nil && spec.Update.Request() != nil) || (probe != nil && probe.Exec == nil)

	if hasOptedOut || spec.HostNetwork || (needsNetwork && !u.options.reachesIsolated()) {
		return false
	}

	tried := next
	tried.Spec = new(*next.Spec)
	tried.Spec.Spec.UpdateTrial = &apijail.UpdateTrial{}

	sharesData := func(other Record) bool {
		isSeparate := checkVolumesUnshared(tried, other) == nil && volume.CheckDirectories(tried.Spec, other.Spec) == nil

		return other.name() != next.name() && !isSeparate
	}

	keepsData := slices.ContainsFunc(next.snapshotVolumes(), current.hasUsed)

	return keepsData && !slices.ContainsFunc(slices.Concat(outcome, u.others), sharesData)
}
