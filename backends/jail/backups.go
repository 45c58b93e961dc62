package jail

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/restic"
	"github.com/tlspu/keel/backends/jail/volumefs"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// After a failure, a backup is tried again after a pause that doubles between these limits.
const (
	minBackupRetry = time.Minute
	maxBackupRetry = 30 * time.Minute
)

// firstBackupPatience is how long the first backup of a volume waits for its jail to become ready.
const firstBackupPatience = 10 * time.Minute

// backups makes the backups that are due. Each jail's have their own goroutine, so a repository that hangs
// delays no other.
type backups struct {
	options   *Options
	registry  *registry
	tasks     *task.Group
	snapshots *snapshotter
	parents   *backupParents

	mu           sync.Mutex
	failures     map[string]backupFailure // by volume
	repositories map[string]task.Lock     // by fingerprint; restic's retention needs a repository for itself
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

func (f backupFailure) isPausing(now time.Time) bool {
	return now.Before(f.retry) && f.retry.Sub(now) <= f.pause
}

// A backupPlan is the declared backup of a volume.
type backupPlan struct {
	apijail.Backup

	volume string
	jail   Record
}

func (p backupPlan) secrets() apijail.SecretData {
	return p.jail.Secrets.Values[p.Secret]
}

func (p backupPlan) secret() BackupSecret {
	return BackupSecret{Name: p.Secret, Values: p.secrets()}
}

func (p backupPlan) sharesSchedule(other backupPlan) bool {
	return p.jail.name() == other.jail.name() && p.Every == other.Every
}

// backupPlans returns the backups that a jail declares.
func (r Record) backupPlans() (plans []backupPlan) {
	for _, v := range r.Spec.Spec.Volumes {
		if v.Backup.IsSet() {
			plans = append(plans, backupPlan{Backup: v.Backup, volume: v.Name, jail: r})
		}
	}

	return plans
}

// plans returns the backup of each volume that a jail has used. If jails share one, the first that declares a
// backup decides.
func (b *backups) plans() (plans []backupPlan) {
	for _, jail := range b.registry.all() {
		if jail.readErr != nil || jail.record.Phase == Deleting {
			continue
		}

		for _, plan := range jail.record.backupPlans() {
			isPlanned := slices.ContainsFunc(plans, func(other backupPlan) bool {
				return other.volume == plan.volume
			})

			if !isPlanned && jail.record.hasUsed(plan.volume) {
				plans = append(plans, plan)
			}
		}
	}

	return plans
}

// planOf returns the backup of one volume, or ErrNotFound.
func (b *backups) planOf(volume string) (backupPlan, error) {
	for _, plan := range b.plans() {
		if plan.volume == volume {
			return plan, nil
		}
	}

	return backupPlan{}, driver.ErrNotFound.Withf(
		"no jail has started with a backup for volume %q: apply one that has spec.volumes.backup", volume)
}

// repository checks the permission again, because the operator may have withdrawn it.
func (b *backups) repository(secret BackupSecret) (restic.Repository, error) {
	config, err := b.options.Allowed.CheckBackup(secret.Name, secret.Values)

	return restic.Repository{Config: config}, err
}

// series returns the record of a volume's backups, and creates it if necessary.
func (b *backups) series(ctx context.Context, volume string) (backupRecord, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	record, err := b.options.Store.loadBackup(volume)
	if err != nil || record.Series != "" {
		return record, err
	}

	record = backupRecord{Series: strings.ToLower(rand.Text()), Since: b.options.Now().UTC()}

	return record, b.options.Store.saveBackup(ctx, volume, record)
}

// status describes the backups of a volume.
func (b *backups) status(ctx context.Context, plan backupPlan) jailapi.BackupStatus {
	record, recordErr := b.series(ctx, plan.volume)
	status := jailapi.BackupStatus{Due: record.Since}

	// A backup in another repository is not the one that is declared.
	config, _ := restic.ParseConfig(plan.secrets()) // the attempt reports the error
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

	status.Error = report.OneLine(errors.Join(recordErr, b.failures[plan.volume].err))

	return status
}

func (b *backups) failureOf(volume string) backupFailure {
	b.mu.Lock()
	defer b.mu.Unlock()

	return b.failures[volume]
}

// isDue reports whether a backup should begin now.
func (b *backups) isDue(ctx context.Context, plan backupPlan) bool {
	now := b.options.Now()
	status := b.status(ctx, plan)
	failure := b.failureOf(plan.volume)

	isPausing := failure.isPausing(now) && !errors.Is(failure.err, errRetention)
	if isPausing && sameJSON(failure.secrets, plan.secrets()) {
		return false
	}

	// A database that is still being initialised is not worth a backup.
	if status.Last == nil && now.Sub(status.Due).Abs() < firstBackupPatience {
		jail, _ := b.registry.get(plan.jail.name())

		return jail.statusAt(now, time.Time{}, false).Ready
	}

	clockWentBack := status.Last != nil && status.Last.After(now.Add(time.Hour))

	return status.Last == nil || !now.Before(status.Due) || clockWentBack
}

// due returns the backups that should begin now, by jail. A volume takes those with its schedule along, because
// a recovery needs one instant of them all. After one failure, their times would otherwise never meet again.
func (b *backups) due(ctx context.Context) map[string][]backupPlan {
	all := b.plans()

	due := slices.DeleteFunc(slices.Clone(all), func(plan backupPlan) bool {
		return plan.jail.Trial != nil || !b.isDue(ctx, plan)
	})

	byJail := map[string][]backupPlan{}

	for _, plan := range all {
		if slices.ContainsFunc(due, plan.sharesSchedule) {
			byJail[plan.jail.name()] = append(byJail[plan.jail.name()], plan)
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
func (b *backups) jobs(ctx context.Context) (jobs []backupJob) {
	due := b.due(ctx)

	for _, plans := range due {
		backUp := func(ctx context.Context) { _, _ = b.backUp(ctx, plans) }
		jobs = append(jobs, backupJob{plans: plans, perform: backUp})
	}

	for _, plan := range b.plans() {
		failure := b.failureOf(plan.volume)

		needsRetry := errors.Is(failure.err, errRetention) && !failure.isPausing(b.options.Now())
		if needsRetry && due[plan.jail.name()] == nil {
			retry := func(ctx context.Context) { b.retryRetention(ctx, plan) }
			jobs = append(jobs, backupJob{plans: []backupPlan{plan}, perform: retry})
		}
	}

	return jobs
}

// retryRetention does nothing if a backup has been attempted meanwhile.
func (b *backups) retryRetention(ctx context.Context, plan backupPlan) {
	if !errors.Is(b.failureOf(plan.volume).err, errRetention) {
		return
	}

	limited, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()

	if err := b.applyRetention(limited, plan); ctx.Err() == nil {
		b.note(plan, err)
	}
}

// run starts the jobs that are due, until ctx is done.
func (b *backups) run(ctx context.Context) {
	if b.options.Driver.IsSimulated() {
		return // a simulation has no files
	}

	for wait.Sleep(ctx, interval) == nil {
		for _, job := range b.jobs(ctx) {
			// One that is still running is not started again.
			claim, err := b.claim(job.plans)
			if err != nil {
				continue
			}

			started := b.tasks.TryStart(func(ctx context.Context) {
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

// backupSlot is claimed instead of a volume while restic reads a snapshot of that. An update or a restore can
// go ahead meanwhile.
func backupSlot(volume string) string { return volume + "'s backup" }

func (b *backups) claim(plans []backupPlan) (*volumeClaim, error) {
	var slots []string
	for _, plan := range plans {
		slots = append(slots, backupSlot(plan.volume))
	}

	return b.snapshots.claims.claim("restic", slots...)
}

// backUp stores volumes of one jail as they are at one instant. The caller has their slots.
func (b *backups) backUp(ctx context.Context, plans []backupPlan) (made []jailapi.Backup, err error) {
	running := ctx

	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	defer b.snapshots.prune(context.WithoutCancel(ctx))

	indexes := b.parents.beginIndexes(ctx, plans)

	captured, unpin, captureErr := b.capture(ctx, plans)
	if captureErr == nil {
		defer unpin()
	}

	for volume, index := range indexes {
		indexes[volume] = index.End(ctx)
	}

	results := map[string]error{}

	for _, plan := range plans {
		results[plan.volume] = captureErr

		if captureErr == nil {
			var backup jailapi.Backup

			backup, results[plan.volume] = b.store(ctx, plan, captured, indexes[plan.volume])
			if backup.ID != "" {
				made = append(made, backup)
			}
		}
	}

	for _, plan := range plans {
		result := results[plan.volume]

		// The last instant that all volumes have must stay until they have another one.
		holdsBack := func(other backupPlan) bool {
			return other.sharesSchedule(plan) && results[other.volume] != nil
		}

		if !slices.ContainsFunc(plans, holdsBack) {
			result = b.applyRetention(ctx, plan)
		}

		if running.Err() == nil {
			b.note(plan, result)
		}

		err = errors.Join(err, result)
	}

	if captureErr != nil {
		return nil, captureErr
	}

	return made, err
}

// A capturedVolumes is the temporary snapshot of a backup.
type capturedVolumes struct {
	snapshot string
	taken    time.Time
	dated    time.Time // the time that its backups get
}

// dateOf returns the time for the backups of a snapshot. It is later than that of the earlier ones, even if the
// clock has gone back: the retention would otherwise remove the newest, and a recovery would pass it over.
func (b *backups) dateOf(plans []backupPlan, taken time.Time) time.Time {
	dated := taken

	for _, plan := range plans {
		record, _ := b.options.Store.loadBackup(plan.volume) // its backup reports the error

		for _, earlier := range []time.Time{record.Last, record.Dated} {
			if !dated.After(earlier) {
				dated = earlier.Add(time.Second)
			}
		}
	}

	return dated
}

// capture takes a temporary snapshot, which stays until unpin is called.
func (b *backups) capture(ctx context.Context, plans []backupPlan) (capturedVolumes, func(), error) {
	var volumes []string
	for _, plan := range plans {
		volumes = append(volumes, plan.volume)
	}

	claim, err := b.snapshots.claims.claim("a backup", volumes...)
	if err != nil {
		return capturedVolumes{}, nil, err
	}
	defer claim.release()

	if err := b.registry.checkNoTrial(volumes, ""); err != nil {
		return capturedVolumes{}, nil, err
	}

	taken, err := b.snapshots.take(ctx, causeTransfer, volumes, b.options.BackupPause)
	if errors.Is(err, driver.ErrPauseExceeded) {
		err = fmt.Errorf("its snapshot needs a longer pause than %s: raise the agent's --backup-max-pause",
			b.options.BackupPause)
	}

	if err != nil {
		return capturedVolumes{}, nil, err
	}

	// The name may be ahead of the clock.
	now := b.options.Now().UTC().Truncate(time.Second)
	captured := capturedVolumes{snapshot: taken.Name, taken: now, dated: b.dateOf(plans, now)}

	return captured, b.snapshots.pin(taken.Name), nil
}

// store backs up one volume of a snapshot. It returns the backup even if it cannot record that.
func (b *backups) store(
	ctx context.Context, plan backupPlan, captured capturedVolumes, index *volumefs.Index,
) (jailapi.Backup, error) {
	repository, err := b.repository(plan.secret())
	if err != nil {
		return jailapi.Backup{}, err
	}

	record, err := b.series(ctx, plan.volume)
	if err != nil {
		return jailapi.Backup{}, err
	}

	turn := b.turnOf(repository)
	if err := turn.Acquire(ctx); err != nil {
		return jailapi.Backup{}, err
	}

	defer turn.Release()

	backup := restic.Backup{Volume: plan.volume, Series: record.Series, Host: b.options.Node, Created: captured.dated}
	fingerprint := repository.Config.Fingerprint()
	dataset := volumeDataset(b.options.Pool, plan.volume)

	backup.Parent = b.parents.take(plan.volume, fingerprint, index)

	err = b.options.Driver.Snapshots.Read(ctx, captured.snapshot, dataset, func(dir string) (err error) {
		backup.Root.UID, backup.Root.GID, backup.Root.Mode, err = volumefs.Owner(dir)
		if err != nil {
			return err
		}

		backup.ID, record.Bytes, err = repository.Store(ctx, dir, backup)

		// A repository that had a backup and is gone may only be unmounted. A new one would hide that.
		if !restic.IsMissing(err) || record.Repository == fingerprint {
			return err
		}

		if err := b.create(ctx, repository); err != nil {
			return err
		}

		backup.ID, record.Bytes, err = repository.Store(ctx, dir, backup)

		return err
	})
	if err != nil {
		return jailapi.Backup{}, err
	}

	b.parents.put(plan.volume, backupParent{id: backup.ID, repository: fingerprint, index: index})

	record.Repository = fingerprint
	record.Last = captured.taken
	record.Dated = time.Time{}

	if captured.dated.After(captured.taken) {
		record.Dated = captured.dated
	}

	return describeBackup(backup, record), b.options.Store.saveBackup(ctx, plan.volume, record)
}

// create makes a repository. The replicas of a new Service all find theirs missing at the same time.
func (b *backups) create(ctx context.Context, repository restic.Repository) error {
	if b.options.WithLease == nil {
		return repository.Create(ctx)
	}

	return b.options.WithLease(ctx, repository.Config.Fingerprint(), repository.Create)
}

// applyRetention removes the backups of a volume that its plan does not keep.
func (b *backups) applyRetention(ctx context.Context, plan backupPlan) error {
	repository, repositoryErr := b.repository(plan.secret())
	record, recordErr := b.series(ctx, plan.volume)

	err := errors.Join(repositoryErr, recordErr)
	if err == nil {
		err = b.turnOf(repository).With(ctx, func() error {
			return repository.Forget(ctx, record.Series, plan.Keep)
		})
	}

	if err != nil {
		return fmt.Errorf("%w: %w", errRetention, err)
	}

	return nil
}

// shortBackupID is the length of the IDs that restic prints.
const shortBackupID = 8

func describeBackup(backup restic.Backup, record backupRecord) jailapi.Backup {
	return jailapi.Backup{
		ID:      backup.ID[:shortBackupID],
		Volume:  backup.Volume,
		Created: backup.Created,
		Host:    backup.Host,
		Series:  backup.Series,
		Own:     backup.Series == record.Series && record.Series != "",
	}
}

func (b *backups) turnOf(repository restic.Repository) task.Lock {
	b.mu.Lock()
	defer b.mu.Unlock()

	fingerprint := repository.Config.Fingerprint()
	if b.repositories[fingerprint] == nil {
		b.repositories[fingerprint] = task.NewLock()
	}

	return b.repositories[fingerprint]
}

// note records and logs the result of an attempt.
func (b *backups) note(plan backupPlan, err error) {
	b.options.Done(drift.Result{Target: "backup/" + plan.volume, Err: err})

	b.mu.Lock()
	defer b.mu.Unlock()

	if err == nil {
		delete(b.failures, plan.volume)
		return
	}

	previous := b.failures[plan.volume]
	if errors.Is(previous.err, errRetention) != errors.Is(err, errRetention) {
		previous = backupFailure{}
	}

	pause := min(max(2*previous.pause, minBackupRetry), maxBackupRetry)

	b.failures[plan.volume] = backupFailure{
		err:     err,
		secrets: plan.secrets(),
		pause:   pause,
		retry:   b.options.Now().Add(pause),
	}
}
