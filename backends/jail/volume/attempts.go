package volume

import (
	"errors"
	"sync"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
)

// After a failure, work is tried again after a pause that doubles between these limits.
const (
	minBackupRetry = time.Minute
	maxBackupRetry = 30 * time.Minute
)

// attempts has the failure of the last attempt for each volume. A new agent tries again at once. The zero value is
// ready for concurrent use.
type attempts struct{ failures sync.Map }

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

func (a *attempts) failureOf(volume string) backupFailure {
	stored, _ := a.failures.Load(volume)
	failure, _ := stored.(backupFailure)

	return failure
}

func (a *attempts) forget(volume string) { a.failures.Delete(volume) }

// postponeRetention leaves it to the next round of the scheduler.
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

	pause := min(max(2*previous.pause, minBackupRetry), maxBackupRetry)

	a.failures.Store(plan.Volume, backupFailure{err: err, secrets: plan.Values, pause: pause, retry: now.Add(pause)})
}
