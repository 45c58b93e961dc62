package volume

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// readinessTimeout is how long a dump, or the first backup of a volume, waits for its jail to become ready.
const readinessTimeout = 10 * time.Minute

// A backupScheduler makes the backups that are due. The backups of each jail run in their own goroutine, so a
// repository that hangs does not delay other jails.
type backupScheduler struct {
	store     *store
	guard     *Guard
	snapshots *snapshotter
	parents   *backupParents

	writer   string // see backup.History
	attempts attempts
	unsaved  sync.Map // each backup.History that a full disk kept from being saved, by jailapi.VolumeIdentity
	running  sync.Map // the runningJob of each volume
}

type runningJob struct {
	settings string // see backupPlan.settings
	cancel   context.CancelFunc
}

func newBackupScheduler(o *store, guard *Guard, snapshots *snapshotter) *backupScheduler {
	return &backupScheduler{
		store:     o,
		guard:     guard,
		snapshots: snapshots,
		parents:   &backupParents{byVolume: map[string]backupParent{}},
		writer:    strings.ToLower(rand.Text()[:12]),
	}
}

func (b *backupScheduler) history(plan backupPlan) backup.History {
	if unsaved, exists := b.unsaved.Load(plan.meta.VolumeIdentity); exists {
		return unsaved.(backup.History)
	}

	return plan.meta.History
}

// status describes the backups of a volume.
func (b *backupScheduler) status(plan backupPlan) jailapi.BackupStatus {
	history := b.history(plan)

	status := jailapi.BackupStatus{
		Secret:    plan.Secret,
		Every:     plan.Every,
		Due:       cmp.Or(history.Since, plan.meta.Since),
		Untried:   b.isUntried(plan),
		HasWorked: history.Settings == plan.settings(),
		Error:     report.OneLine(cmp.Or(b.attempts.failureOf(plan.Volume).reported(), plan.meta.CheckCurrent(plan.Volume))),
	}

	if other := plan.meta.OtherWriter; other.Epoch != 0 {
		status.OtherWriter = fmt.Sprintf("%q backed up another copy at %s, with epoch %d; this copy has epoch %d",
			other.Host, other.BackedUp.Format(time.RFC3339), other.Epoch, plan.meta.Epoch)
	}

	if history.Last.IsZero() {
		return status
	}

	// Due is never before the copy was created, so that a copy just restored from an old backup is not overdue.
	next := plan.Next(history.Last.In(b.store.Now().Location())).UTC()
	status.Due = slices.MaxFunc([]time.Time{next, plan.meta.Since}, time.Time.Compare)

	// Report the last backup only if it is in the repository that is declared now.
	config, _ := restic.ParseConfig(plan.Values) // the attempt reports the error
	if plan.Values == nil || history.Repository == config.Fingerprint() {
		status.Last = &history.Last
		status.Bytes = history.Bytes
	}

	return status
}

// isUntried reports whether a volume's backup settings are new or changed, and have yet to be used
// in a backup attempt. Before the volume's very first attempt, it also requires the jail to be
// running.
func (b *backupScheduler) isUntried(plan backupPlan) bool {
	tried := cmp.Or(b.attempts.failureOf(plan.Volume).settings, b.history(plan).Settings)
	if tried == "" {
		return plan.jail.Running
	}

	return plan.Values != nil && tried != plan.settings()
}

// isDue reports whether a backup should begin now.
func (b *backupScheduler) isDue(plan backupPlan) bool {
	now := b.store.Now()
	status := b.status(plan)
	failure := b.attempts.failureOf(plan.Volume)
	isStarting := plan.jail.Running && !plan.jail.Ready

	switch {
	case status.Untried && !isStarting:
		return true
	case failure.isPausing(now) && !errors.Is(failure.err, errRetention):
		return false
	case status.Last == nil && now.Sub(status.Due).Abs() < readinessTimeout:
		return plan.jail.Ready // a database that is still being initialised is not worth a backup
	case plan.dumps() && isStarting && now.Sub(status.Due) < readinessTimeout:
		return false // the dump would fail while the jail is starting
	case failure.err != nil && !errors.Is(failure.err, errRetention):
		return true // also retry a manual backup, or its failure would be reported until the next is due
	}

	clockWentBack := status.Last != nil && status.Last.After(now.Add(time.Hour))

	// Back up soon after a takeover, so that the repository shows the new epoch.
	hasTakenOver := plan.meta.History.Epoch < plan.meta.Epoch && plan.jail.Ready
	_, isUnsaved := b.unsaved.Load(plan.meta.VolumeIdentity)

	return status.Last == nil || !now.Before(status.Due) || clockWentBack || (hasTakenOver && !isUnsaved)
}

// due returns the backups that should begin now, by jail. If one volume is due, all volumes that share its schedule are
// included, because a recovery needs backups of them all from the same instant. Otherwise a single failure would shift
// their backup times apart for good.
func (b *backupScheduler) due() map[jailID][]backupPlan {
	all := b.store.activePlans()

	due := slices.DeleteFunc(slices.Clone(all), func(plan backupPlan) bool {
		return plan.jail.isOnTrial() || !b.isDue(plan)
	})

	byJail := map[jailID][]backupPlan{}

	for _, plan := range all {
		if slices.ContainsFunc(due, plan.sharesSchedule) {
			byJail[plan.jailID()] = append(byJail[plan.jailID()], plan)
		}
	}

	return byJail
}

// A backupJob is one scheduled task for a group of volumes: either a backup, or the deletion of
// expired backups. The volumes must be locked against other backups while it runs.
type backupJob struct {
	plans   []backupPlan
	perform func(context.Context)
}

// jobs returns the jobs that should begin now. If the removal of expired backups has failed, it is retried as a
// separate job. Waiting for the next backup would not help: another host with the same schedule would hold the
// repository's lock again at that time.
func (b *backupScheduler) jobs(ctx context.Context) (jobs []backupJob) {
	b.store.savePlans(ctx)

	due := b.due()

	for _, plans := range due {
		backUp := func(ctx context.Context) { _, _ = b.backUp(ctx, plans, false) }
		jobs = append(jobs, backupJob{plans: plans, perform: backUp})
	}

	for _, plan := range b.store.activePlans() {
		failure := b.attempts.failureOf(plan.Volume)

		needsRetry := errors.Is(failure.err, errRetention) && !failure.isPausing(b.store.Now())
		if needsRetry && due[plan.jailID()] == nil {
			retry := func(ctx context.Context) { b.retryRetention(ctx, plan) }
			jobs = append(jobs, backupJob{plans: []backupPlan{plan}, perform: retry})
		}
	}

	return jobs
}

// run starts the jobs that are due, until ctx is done.
func (b *backupScheduler) run(ctx context.Context) {
	for wait.Sleep(ctx, interval) == nil {
		b.store.fillBallast(ctx)
		b.cancelOutdated()

		for _, job := range b.jobs(ctx) {
			b.start(job)
		}
	}
}

// start runs a job in the background. It does nothing if one of the job's volumes is still locked against other
// backups, for example by the previous run.
func (b *backupScheduler) start(job backupJob) {
	claim, err := b.guard.claimBackupSlots(job.plans)
	if err != nil {
		return
	}

	started := b.store.Tasks.TryStart(func(ctx context.Context) {
		defer claim.release()

		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		for _, plan := range job.plans {
			b.running.Store(plan.Volume, runningJob{settings: plan.settings(), cancel: cancel})
			defer b.running.Delete(plan.Volume)
		}

		_ = task.Recovered(func() error {
			job.perform(ctx)
			return nil
		})
	})

	if !started {
		claim.release()
	}
}

// cancelOutdated cancels the running jobs whose settings have changed, so that the new settings are tried promptly.
// Otherwise restic would keep retrying a wrong URL for 15 minutes.
func (b *backupScheduler) cancelOutdated() {
	for volume, stored := range b.running.Range {
		job := stored.(runningJob)

		plan, _ := b.store.planOf(volume.(string)) // after an error, plan.Values is nil
		if plan.Values != nil && plan.settings() != job.settings {
			job.cancel()
		}
	}
}

// note records and logs the result of an attempt.
func (b *backupScheduler) note(plan backupPlan, err error) {
	b.attempts.record(plan, err, b.store.Now())
	b.store.Done(drift.Result{Target: "backup/" + plan.Volume, Err: b.attempts.failureOf(plan.Volume).reported()})
}
