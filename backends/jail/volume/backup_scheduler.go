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

// A backupScheduler makes the backups that are due. Each jail's have their own goroutine, so a repository that
// hangs delays no other.
type backupScheduler struct {
	store     *store
	guard     *Guard
	snapshots *snapshotter
	parents   *backupParents

	writer   string // see backup.History
	attempts attempts
	unsaved  sync.Map // the backup.History that a full disk has not taken, by jailapi.VolumeIdentity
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
		status.OtherWriter = fmt.Sprintf("%q backed up another copy at %s, with epoch %d; this one has epoch %d",
			other.Host, other.BackedUp.Format(time.RFC3339), other.Epoch, plan.meta.Epoch)
	}

	if history.Last.IsZero() {
		return status
	}

	// A copy that was just restored from an old backup is not late.
	every, _ := plan.Interval() // plans are valid
	status.Due = slices.MaxFunc([]time.Time{history.Last.Add(every), plan.meta.Since}, time.Time.Compare)

	// A backup in another repository is not the one that is declared.
	config, _ := restic.ParseConfig(plan.Values) // the attempt reports the error
	if plan.Values == nil || history.Repository == config.Fingerprint() {
		status.Last = &history.Last
		status.Bytes = history.Bytes
	}

	return status
}

// isUntried reports whether the settings differ from those of the last attempt. The first waits for its jail to run.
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
		return false // it would fail
	case failure.err != nil && !errors.Is(failure.err, errRetention):
		return true // even a manual one, whose failure would otherwise be reported until the next is due
	}

	clockWentBack := status.Last != nil && status.Last.After(now.Add(time.Hour))

	// The repository should soon know the highest epoch.
	hasTakenOver := plan.meta.History.Epoch < plan.meta.Epoch && plan.jail.Ready
	_, isUnsaved := b.unsaved.Load(plan.meta.VolumeIdentity)

	return status.Last == nil || !now.Before(status.Due) || clockWentBack || (hasTakenOver && !isUnsaved)
}

// due returns the backups that should begin now, by jail. A volume takes those with its schedule along, because
// a recovery needs one instant of them all. After one failure, their times would otherwise never meet again.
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

// A backupJob needs the slots of its plans. Its result is in their statuses.
type backupJob struct {
	plans   []backupPlan
	perform func(context.Context)
}

// jobs returns what should begin now. A retention that has failed does not wait for the next backup, because it
// would then meet the lock of another host with the same schedule again.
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

// retryRetention does nothing if a backup has been attempted meanwhile.
func (b *backupScheduler) retryRetention(ctx context.Context, plan backupPlan) {
	if !errors.Is(b.attempts.failureOf(plan.Volume).err, errRetention) {
		return
	}

	limited, cancel := context.WithTimeout(ctx, CopyTimeout)
	defer cancel()

	if err := b.applyRetention(limited, plan); ctx.Err() == nil {
		b.note(plan, err)
	}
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

// start does nothing if the job is still running.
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

// cancelOutdated makes way for new settings. restic tries a wrong URL for a quarter of an hour.
func (b *backupScheduler) cancelOutdated() {
	for volume, stored := range b.running.Range {
		job := stored.(runningJob)

		plan, _ := b.store.planOf(volume.(string)) // without one, it has no values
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
