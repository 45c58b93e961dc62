package manager

import (
	"cmp"
	"context"
	"fmt"

	"github.com/tlspu/keel/api/jailapi"
)

// BeginUnattended is like Begin, for a deployment that no operator watches. Such a deployment is always rolled back if
// it fails, and never retries a version that was rolled back as faulty. It only begins after a snapshot of the
// application's volumes has been taken. The caller must hold the application's lock.
func (r *Releases) BeginUnattended(ctx context.Context, application string, set *jailapi.Set) (none jailapi.Release, err error) {
	planner := releasePlanner{set: set, dryRun: r.manager.DryRun(set), members: r.manager.registry.membersOf(application)}

	changes, err := planner.changes(ctx)
	if err != nil {
		return none, err
	}

	if err := r.checkAccess(ctx, application, set); err != nil {
		return none, err
	}

	// Refuse before taking a snapshot. Nightly snapshots would otherwise expire the one from before the failure.
	if err := r.checkUntried(application, changes); err != nil {
		return none, err
	}

	var volumes []string
	for _, member := range planner.members {
		for _, name := range member.record.managedVolumes() {
			if member.record.hasUsed(name) { // any other volume may not exist yet
				volumes = append(volumes, name)
			}
		}
	}

	var snapshot jailapi.Snapshot

	if len(changes) > 0 {
		snapshot, err = r.manager.Volumes.Snapshots.TakeBeforeRelease(ctx, volumes)
		if err != nil {
			return none, fmt.Errorf("the update has not begun, because it needs a snapshot of the volumes: %w", err)
		}
	}

	next := release{Application: application, Automatic: true, Snapshot: snapshot.Name, Volumes: snapshot.Volumes}

	return r.begin(ctx, next, set, false)
}

// checkUntried returns an error if changes would redeploy the jail definition that caused the
// application's last deployment to be rolled back. After a manual rollback the culprit is unknown,
// so every definition from that deployment is refused.
func (r *Releases) checkUntried(application string, changes map[string]jailChange) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	last := r.latest[application]

	// A culprit with data keeps its new version, so that only the other jails of its release would change again.
	isRepeated := last.isRepeatedBy(release{Changes: changes})

	for _, name := range last.changedJails() {
		version := last.Changes[name].Version
		isSuspect := last.Rejected && (last.Culprit == "" || last.Culprit == name || isRepeated)
		isSame := version != "" && changes[name].Version == version

		if (isSuspect && isSame) || last.rejectedImageOf(name, changes[name]) {
			return jailapi.Conflict.Errorf("this version of %s was rolled back in release %d (%s): "+
				"wait for a newer image, or try this one again with keel compose up --retry",
				name, last.Number, cmp.Or(last.Failure, "on request"))
		}
	}

	return nil
}

// checkAccess returns an error if the documents in set would give the application more access to the host.
func (r *Releases) checkAccess(ctx context.Context, application string, set *jailapi.Set) (err error) {
	options := r.manager.options
	members := r.manager.registry.membersOf(application)
	access := accessCheck{set: set, pool: options.Pool}

	for _, record := range r.manager.registry.records() {
		if members[record.name()] != nil {
			access.members = append(access.members, record)
		} else {
			access.others = append(access.others, record)
		}
	}

	access.datasets, err = options.Driver.Datasets.List(ctx)
	if err != nil {
		return err
	}

	if options.Ingresses != nil {
		access.ingresses, err = options.Ingresses.OfApplication(application)
		if err != nil {
			return err
		}
	}

	return access.check()
}
