package volume

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/jail/storage/restic"
)

// After a failure, work is tried again after a pause that doubles between these limits.
const (
	minBackupRetry = time.Minute
	maxBackupRetry = 30 * time.Minute

	// maxVerifyRetry is longer, because each verification downloads the data.
	maxVerifyRetry = 24 * time.Hour
)

// attempts records the last failed backup or verification of each volume. The failures are only kept in memory, so a
// restarted agent retries immediately. The zero value is ready for use, and is safe for concurrent use.
type attempts struct {
	failures sync.Map
	maxPause time.Duration // zero means maxBackupRetry
}

type backupFailure struct {
	err      error
	settings string // see backupPlan.settings
	pause    time.Duration
	retry    time.Time
}

// errRetention is wrapped by the error of an attempt that stored its backup, but failed to remove the expired backups.
var errRetention = errors.New("the backup is complete, but older ones were not removed")

// errPostponed is wrapped by the error of a backup that could not start, because another operation, such as a move,
// holds the volume.
var errPostponed = errors.New("the backup was postponed")

// reported returns the backup error to show to the user. It returns nil if the backup failed only
// because the repository or the volume was busy, unless that has gone on for so long that the retry
// delay has reached maxBackupRetry. A busy repository is normal if hosts share it: restic locks the
// whole repository to remove old backups, so that removal and another host's backup exclude each other.
func (f backupFailure) reported() error {
	isPostponed := errors.Is(f.err, errUploading) || errors.Is(f.err, errPostponed) || errors.Is(f.err, restic.ErrLocked)
	if isPostponed && f.pause < maxBackupRetry {
		return nil
	}

	return f.err
}

func (f backupFailure) isPausing(now time.Time) bool {
	return now.Before(f.retry) && f.retry.Sub(now) <= f.pause
}

func (a *attempts) failureOf(volume string) backupFailure {
	stored, _ := a.failures.Load(volume)
	failure, _ := stored.(backupFailure)

	return failure
}

func (a *attempts) forget(volume string) { a.failures.Delete(volume) }

// repeat makes the scheduler retry a failed backup immediately, by pretending that the failed attempt used different
// settings.
func (a *attempts) repeat(volume string) {
	if failure := a.failureOf(volume); failure.err != nil {
		failure.settings = "none"
		a.failures.Store(volume, failure)
	}
}

// postponeRetention asks the scheduler to delete the volume's expired backups at its next
// opportunity. It does so by storing a pretend failure, which the scheduler retries at once and
// does not show to the user.
func (a *attempts) postponeRetention(volume string) {
	a.failures.Store(volume, backupFailure{err: errors.Join(errRetention, errUploading)})
}

func (a *attempts) record(plan backupPlan, err error, now time.Time) {
	if err == nil {
		a.forget(plan.Volume)
		return
	}

	previous := a.failureOf(plan.Volume)
	if errors.Is(previous.err, errRetention) != errors.Is(err, errRetention) {
		previous = backupFailure{}
	}

	pause := min(max(2*previous.pause, minBackupRetry), cmp.Or(a.maxPause, maxBackupRetry))

	a.failures.Store(plan.Volume, backupFailure{err: err, settings: plan.settings(), pause: pause, retry: now.Add(pause)})
}
