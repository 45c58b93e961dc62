package linux

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
)

// freezerFile returns the control file that suspends all processes of a jail.
func (c cgroups) freezerFile(name string) string {
	return c.file(name, "freezer.state", "cgroup.freeze")
}

// freezerValues returns the values to write to a freezerFile to suspend and to resume a jail.
func (c cgroups) freezerValues() (freeze, thaw string) {
	if c.v2 {
		return "1", "0"
	}

	return "FROZEN", "THAWED"
}

// isFrozen reports whether all processes of a jail have been suspended.
func (c cgroups) isFrozen(name string) (bool, error) {
	path := c.file(name, "freezer.state", "cgroup.events")
	if c.v2 {
		frozen, err := readCounter(path, "frozen")
		return frozen == 1, err
	}

	words, err := readFields(path)

	return slices.Contains(words, "FROZEN"), err
}

// thawAll resumes all suspended jails. Jails can be left suspended if the agent was killed during a pause, together
// with the helper process that resumes them after a time limit.
func (c cgroups) thawAll() {
	_, thaw := c.freezerValues()
	files, _ := filepath.Glob(c.freezerFile("*")) // the pattern is valid

	for _, file := range files {
		_ = os.WriteFile(file, []byte(thaw), 0) // the jail may be gone
	}
}

// whileFrozen suspends the named jails, calls the given function, and resumes the jails. If that exceeds the time
// limit, the jails are resumed anyway and whileFrozen returns ErrPauseExceeded.
func (j jails) whileFrozen(
	ctx context.Context, names []string, limit time.Duration, capture func(context.Context) error,
) error {
	names, err := j.freezable(names)
	if err != nil {
		return err
	}

	if len(names) == 0 {
		return capture(ctx)
	}

	thaw, err := j.startThawWatchdog(ctx, names, limit)
	if err != nil {
		return err
	}
	defer thaw() //nolint:errcheck // only a safety net; the result of the call below is returned

	paused, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err = j.freeze(paused, names)
	if err == nil {
		err = capture(paused)
	}

	// The copy is only consistent if the jails were suspended until it was complete.
	if err == nil {
		err = j.checkFrozen(names)
	}

	if paused.Err() != nil && ctx.Err() == nil {
		err = driver.ErrPauseExceeded
	}

	return errors.Join(err, thaw())
}

// freezable returns those of the named jails that have a freezer cgroup. It fails if one of the other jails may be
// running, because that jail cannot be suspended.
func (j jails) freezable(names []string) ([]string, error) {
	var freezable []string
	for _, name := range names {
		_, err := os.Lstat(j.cgroups.freezerFile(name))
		state := j.state(name)

		switch {
		case err == nil:
			freezable = append(freezable, name)
		case !host.IsMissing(err):
			return nil, err
		case state.Alive || state.Unknown != "":
			return nil, fmt.Errorf("pausing jail %s is %w: enable the freezer cgroup controller, or stop the jail first",
				name, driver.ErrUnsupported)
		}
	}

	return freezable, nil
}

func (j jails) freeze(ctx context.Context, names []string) error {
	value, _ := j.cgroups.freezerValues()

	// cgroup v1 can miss a process that forks during the freeze, so repeat the request, as runc does.
	return wait.Poll{Interval: time.Millisecond, MaxInterval: 20 * time.Millisecond}.Until(ctx, func() (bool, error) {
		for _, name := range names {
			if err := os.WriteFile(j.cgroups.freezerFile(name), []byte(value), 0); err != nil {
				return false, err
			}
		}

		err := j.checkFrozen(names)
		if errors.Is(err, driver.ErrPauseExceeded) {
			return false, nil
		}

		return true, err
	})
}

// checkFrozen returns ErrPauseExceeded unless all processes of the named jails are suspended.
func (j jails) checkFrozen(names []string) error {
	for _, name := range names {
		frozen, err := j.cgroups.isFrozen(name)
		if err != nil {
			return err
		}

		if !frozen {
			return driver.ErrPauseExceeded
		}
	}

	return nil
}

// thawWatchdog is a shell script that resumes frozen jails after a timeout, or as soon as its input
// is closed, which also happens when the agent dies. Its arguments are the timeout in seconds, the
// value that means "resume", and the cgroup freezer files to write that value to. It prints an
// empty line once it has started.
const thawWatchdog = `seconds=$1 value=$2
shift 2
echo
timeout "$seconds" cat
for file; do echo "$value" >"$file"; done`

// startThawWatchdog starts a process that resumes the jails after the time limit, even if the agent hangs or dies. The
// returned thaw function resumes the jails at once. It also waits for the process to exit, so that the process cannot
// cut a later pause short.
func (j jails) startThawWatchdog(
	ctx context.Context, names []string, limit time.Duration,
) (thaw func() error, err error) {
	_, value := j.cgroups.freezerValues()

	var files []string
	for _, name := range names {
		files = append(files, j.cgroups.freezerFile(name))
	}

	seconds := strconv.FormatFloat(limit.Seconds(), 'f', 3, 64)
	cmd := command.Cmd{Argv: append([]string{"sh", "-c", thawWatchdog, "keel-thaw", seconds, value}, files...)}

	input, lifeline := io.Pipe()
	greeting, output := io.Pipe()
	exited := make(chan struct{})

	go func() {
		defer close(exited)

		streams := command.Streams{In: input, Out: output, Err: io.Discard}
		_, err := j.run.Attach(context.WithoutCancel(ctx), cmd, streams)
		_ = output.CloseWithError(err)
	}()

	if _, err := greeting.Read(make([]byte, 1)); err != nil {
		_ = lifeline.Close()
		return nil, fmt.Errorf("start the watchdog of the pause: %w", err)
	}

	return func() (err error) {
		for _, file := range files {
			err = errors.Join(err, os.WriteFile(file, []byte(value), 0))
		}

		_ = lifeline.Close()
		<-exited

		return err
	}, nil
}
