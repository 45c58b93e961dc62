package volume

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/restic"
	"github.com/tlspu/keel/backends/jail/secret"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// After a failure, a backup is tried again after a pause that doubles between these limits.
const (
	minBackupRetry = time.Minute
	maxBackupRetry = 30 * time.Minute
)

// firstBackupTimeout is how long the first backup of a volume waits for its jail to become ready.
const firstBackupTimeout = 10 * time.Minute

// A backupScheduler makes the backups that are due. Each jail's have their own goroutine, so a repository that
// hangs delays no other.
type backupScheduler struct {
	options   *Options
	guard     *Guard
	snapshots *snapshotter
	parents   *backupParents

	mu           sync.Mutex
	failures     map[string]backupFailure    // by volume
	repositories map[string]*repositoryTurns // by fingerprint
}

func newBackupScheduler(o *Options, guard *Guard, snapshots *snapshotter) *backupScheduler {
	return &backupScheduler{
		options:      o,
		guard:        guard,
		snapshots:    snapshots,
		parents:      &backupParents{options: o, byVolume: map[string]backupParent{}},
		failures:     map[string]backupFailure{},
		repositories: map[string]*repositoryTurns{},
	}
}

// A backupFailure is the result of a volume's last attempt. A new agent tries again at once.
type backupFailure struct {
	err     error
	secrets apijail.SecretData // a change of them ends the pause
	pause   time.Duration
	retry   time.Time
}

// errRetention is wrapped by the failure of an attempt that has made its backup.
var errRetention = errors.New("the backup is complete, but older ones were not removed")

// reported leaves out a retention that other backups have postponed only a few times.
func (f backupFailure) reported() error {
	if errors.Is(f.err, errUploading) && f.pause < maxBackupRetry {
		return nil
	}

	return f.err
}

func (f backupFailure) isPausing(now time.Time) bool {
	return now.Before(f.retry) && f.retry.Sub(now) <= f.pause
}

// A backupPlan is the declared backup of a volume.
type backupPlan struct {
	DeclaredBackup

	jail Jail
}

func (p backupPlan) secret() BackupSecret {
	return BackupSecret{Name: p.Secret, Values: p.Values}
}

func (p backupPlan) sharesSchedule(other backupPlan) bool {
	return p.jail.Name == other.jail.Name && p.Every == other.Every
}

// plans returns the backup of each volume that a jail has used. If jails share one, the first that declares a
// backup decides.
func (b *backupScheduler) plans() (plans []backupPlan) {
	for _, jail := range b.options.Jails.List() {
		for _, backup := range jail.Backups {
			isPlanned := slices.ContainsFunc(plans, func(other backupPlan) bool {
				return other.Volume == backup.Volume
			})

			if !isPlanned {
				plans = append(plans, backupPlan{DeclaredBackup: backup, jail: jail})
			}
		}
	}

	return plans
}

// planOf returns the backup of one volume, or ErrNotFound.
func (b *backupScheduler) planOf(volume string) (backupPlan, error) {
	for _, plan := range b.plans() {
		if plan.Volume == volume {
			return plan, nil
		}
	}

	return backupPlan{}, driver.ErrNotFound.Withf(
		"no jail has started with a backup for volume %q: apply one that has spec.volumes.backup", volume)
}

// series returns the record of a volume's backups, and creates it if necessary.
func (b *backupScheduler) series(ctx context.Context, volume string) (backupRecord, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	record, err := b.options.store().loadBackup(volume)
	if err != nil || record.Series != "" {
		return record, err
	}

	record = backupRecord{Series: strings.ToLower(rand.Text()), Since: b.options.Now().UTC()}

	return record, b.options.store().saveBackup(ctx, volume, record)
}

// status describes the backups of a volume.
func (b *backupScheduler) status(ctx context.Context, plan backupPlan) jailapi.BackupStatus {
	record, recordErr := b.series(ctx, plan.Volume)
	status := jailapi.BackupStatus{Due: record.Since}

	// A backup in another repository is not the one that is declared.
	config, _ := restic.ParseConfig(plan.Values) // the attempt reports the error
	if !record.Last.IsZero() && record.Repository == config.Fingerprint() {
		every, _ := plan.Interval() // records are valid

		status.Last = &record.Last
		status.Bytes = record.Bytes
		status.Due = record.Last.Add(every)
	} else if !record.Last.IsZero() {
		status.Due = record.Last
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	status.Error = report.OneLine(errors.Join(recordErr, b.failures[plan.Volume].reported()))

	return status
}

func (b *backupScheduler) failureOf(volume string) backupFailure {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.failures[volume]
}

// isDue reports whether a backup should begin now.
func (b *backupScheduler) isDue(ctx context.Context, plan backupPlan) bool {
	now := b.options.Now()
	status := b.status(ctx, plan)
	failure := b.failureOf(plan.Volume)

	isPausing := failure.isPausing(now) && !errors.Is(failure.err, errRetention)
	if isPausing && secret.Equal(failure.secrets, plan.Values) {
		return false
	}

	// A database that is still being initialised is not worth a backup.
	if status.Last == nil && now.Sub(status.Due).Abs() < firstBackupTimeout {
		return plan.jail.Ready
	}

	clockWentBack := status.Last != nil && status.Last.After(now.Add(time.Hour))

	return status.Last == nil || !now.Before(status.Due) || clockWentBack
}

// due returns the backups that should begin now, by jail. A volume takes those with its schedule along, because
// a recovery needs one instant of them all. After one failure, their times would otherwise never meet again.
func (b *backupScheduler) due(ctx context.Context) map[string][]backupPlan {
	all := b.plans()

	due := slices.DeleteFunc(slices.Clone(all), func(plan backupPlan) bool {
		return plan.jail.Trial != nil || !b.isDue(ctx, plan)
	})

	byJail := map[string][]backupPlan{}

	for _, plan := range all {
		if slices.ContainsFunc(due, plan.sharesSchedule) {
			byJail[plan.jail.Name] = append(byJail[plan.jail.Name], plan)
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
	due := b.due(ctx)

	for _, plans := range due {
		backUp := func(ctx context.Context) { _, _ = b.backUp(ctx, plans) }
		jobs = append(jobs, backupJob{plans: plans, perform: backUp})
	}

	for _, plan := range b.plans() {
		failure := b.failureOf(plan.Volume)

		needsRetry := errors.Is(failure.err, errRetention) && !failure.isPausing(b.options.Now())
		if needsRetry && due[plan.jail.Name] == nil {
			retry := func(ctx context.Context) { b.retryRetention(ctx, plan) }
			jobs = append(jobs, backupJob{plans: []backupPlan{plan}, perform: retry})
		}
	}

	return jobs
}

// retryRetention does nothing if a backup has been attempted meanwhile.
func (b *backupScheduler) retryRetention(ctx context.Context, plan backupPlan) {
	if !errors.Is(b.failureOf(plan.Volume).err, errRetention) {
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
		for _, job := range b.jobs(ctx) {
			// One that is still running is not started again.
			claim, err := b.guard.claimBackupSlots(job.plans)
			if err != nil {
				continue
			}

			started := b.options.Tasks.TryStart(func(ctx context.Context) {
				defer claim.release()

				_ = task.Recovered(func() error {
					job.perform(ctx)
					return nil
				})
			})

			if !started {
				claim.release()
			}
		}
	}
}

// note records and logs the result of an attempt.
func (b *backupScheduler) note(plan backupPlan, err error) {
	b.record(plan, err)
	b.options.Done(drift.Result{Target: "backup/" + plan.Volume, Err: b.failureOf(plan.Volume).reported()})
}

func (b *backupScheduler) record(plan backupPlan, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if err == nil {
		delete(b.failures, plan.Volume)
		return
	}

	previous := b.failures[plan.Volume]
	if errors.Is(previous.err, errRetention) != errors.Is(err, errRetention) {
		previous = backupFailure{}
	}

	pause := min(max(2*previous.pause, minBackupRetry), maxBackupRetry)

	b.failures[plan.Volume] = backupFailure{
		err:     err,
		secrets: plan.Values,
		pause:   pause,
		retry:   b.options.Now().Add(pause),
	}
}
