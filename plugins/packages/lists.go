package packages

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

const (
	// listsFile holds the time of Keel's last refresh, and if it failed, how long not to
	// repeat it, and the error.
	listsFile = "/var/cache/keel/package-lists"
	maxLists  = 64 << 10
	// maxAge is the age at which lists are stale.
	maxAge = time.Hour
	// retryRefresh is how long a failed refresh is not repeated, and retryTimes the same as
	// a multiple of the time that it took. Other NodeConfigs wait for a mirror that does not respond.
	retryRefresh = time.Minute
	retryTimes   = 10
)

// lists returns the age of the lists. If the last refresh failed, it also returns the error,
// and how long to wait after it.
func (h Handler) lists(files *host.View) (age, pause time.Duration, failure string, err error) {
	text, err := files.Read(listsFile, maxLists)
	if host.IsMissing(err) {
		return maxAge, 0, "", nil
	}

	first, failure, _ := strings.Cut(string(text), "\n")
	when, wait, _ := strings.Cut(first, " ")
	at, readErr := time.Parse(time.RFC3339, when)
	age = h.now().Sub(at)

	if readErr != nil || age < 0 { // the clock may have been set back
		age = maxAge
	}

	pause, _ = time.ParseDuration(wait)
	return age, pause, failure, err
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
		if wait := (*drift.Wait)(nil); ctx.Err() != nil || errors.As(err, &wait) {
			return err
		}

		failure = err.Error()
		pause = max(retryRefresh, retryTimes*j.now().Sub(start)).Round(time.Second)
	}

	j.refreshed = err == nil
	text := fmt.Sprintf("%s %s\n%s", j.now().UTC().Format(time.RFC3339), pause, failure)
	_, putErr := j.call.Tree.Put(ctx, listsFile, strings.NewReader(text), host.Attr{Fresh: 0o600, Parents: 0o755})

	err = joinErrors(err, putErr)
	if err != nil {
		return err
	}

	return j.observe(ctx)
}
