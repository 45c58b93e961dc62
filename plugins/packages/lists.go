package packages

import (
	"context"
	"fmt"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

const (
	// listsFile holds a refreshRecord.
	listsFile = "/var/cache/keel/package-lists"
	// maxAge is the age at which lists are stale.
	maxAge = time.Hour
	// retryRefresh is how long a failed refresh is not repeated, and retryTimes the same as
	// a multiple of the time that it took. Other NodeConfigs wait for a mirror that does not respond.
	retryRefresh = time.Minute
	retryTimes   = 10
)

// refreshRecord describes Keel's last refresh of the lists.
type refreshRecord struct {
	Time time.Time `json:"time"`
	// Failure is the error of a failed refresh, and Pause how long not to repeat it.
	Failure string        `json:"failure,omitempty"`
	Pause   time.Duration `json:"pause,omitempty"`
}

// lists returns the age of the lists. If the last refresh failed, it also returns the error,
// and how long to wait after it.
func (h Handler) lists(files *host.View) (age, pause time.Duration, failure string, err error) {
	var last refreshRecord

	err = recordFormat().Load(files, listsFile, &last)
	if statefile.IsMissing(err) || statefile.IsCorrupt(err) {
		return maxAge, 0, "", nil
	}
	if err != nil {
		return maxAge, 0, "", err
	}

	age = h.now().Sub(last.Time)
	if age < 0 { // the clock may have been set back
		age = maxAge
	}

	return age, last.Pause, last.Failure, nil
}

// stale reports whether the lists are too old to know the latest version.
func (h Handler) stale(files *host.View) (bool, error) {
	age, _, failure, err := h.lists(files)
	return failure != "" || age >= maxAge, err
}

// refresh refreshes the lists and records the result.
func (j *job) refresh(ctx context.Context) error {
	age, pause, failure, err := j.lists(j.call.Files)
	if err != nil {
		return err
	}
	if age < pause {
		return fmt.Errorf("%s (%s ago; retry after %s)", failure, age.Round(time.Second), pause)
	}

	start := j.now()
	pause = 0
	failure = ""

	err = j.act(ctx, Change{Action: Refresh})
	if err != nil {
		err = fmt.Errorf("refresh the package index: %w", err)
		if ctx.Err() != nil || mustWait(err) {
			return err
		}

		failure = err.Error()
		pause = max(retryRefresh, retryTimes*j.now().Sub(start)).Round(time.Second)
	}

	j.refreshed = err == nil
	record := refreshRecord{Time: j.now().UTC().Truncate(time.Second), Failure: failure, Pause: pause}
	unrecorded := j.call.Tree.Own() // there is nothing to undo about it
	putErr := recordFormat().Save(ctx, unrecorded, listsFile, record, host.Attr{Parents: 0o755})

	err = joinErrors(err, putErr)
	if err != nil {
		return err
	}

	return j.observe(ctx)
}
