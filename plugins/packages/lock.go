package packages

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
)

const (
	// unit is the transient unit that runs all package changes. They survive Keel's exit
	// and never overlap.
	unit = "keel-packages"
	// refreshTimeout is how long mirrors may take to respond.
	refreshTimeout = 5 * time.Minute

	// lockRetryTimeout is how long to retry a lock before yielding to other NodeConfigs,
	// lockPoll the interval between attempts, and lockPause the delay until the next run.
	lockRetryTimeout = 5 * time.Second
	lockPoll         = time.Second
	lockPause        = 10 * time.Second
	// unitPause is the same for the unit of a killed agent.
	unitPause = 2 * time.Second

	// maxLocks is the size limit of /proc/locks.
	maxLocks = 4 << 20
)

// credentials matches the user and password in the address of a repository.
var credentials = regexp.MustCompile(`://[^/\s]*@`)

// mayBeLocked matches the lock errors of package managers, and the generic failure of
// systemd-run on a host without a journal.
var mayBeLocked = regexp.MustCompile(`(?i)lock|finished with result`)

// retryingRunner runs the commands of a package manager. If another program has locked it, it
// retries for a moment and then returns a *drift.Wait.
type retryingRunner struct {
	client
	files  *host.View
	next   command.Runner
	action Action // of the commands that are not queries
}

// Run runs a command. Changes continue even if Keel or its pod is stopped. Some package
// managers report failures on standard output.
func (r retryingRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if !c.Query {
		if r.action == Refresh {
			c.Timeout = refreshTimeout
		} else {
			c.Finish = true
			c.Unit = unit
		}
	}

	var (
		out    []byte
		runErr error
		holder string
	)

	retry := wait.Poll{Interval: lockPoll, Timeout: lockRetryTimeout}
	err := retry.Until(ctx, func() (bool, error) {
		out, runErr = r.next.Run(ctx, c)

		exit := new(command.ExitError)
		if errors.As(runErr, &exit) {
			exit.Stderr = credentials.ReplaceAllString(cmp.Or(exit.Stderr, string(out)), "://")
		}

		holder = r.busy(runErr, exit)

		return holder == "", nil
	})

	switch {
	case errors.Is(err, wait.ErrTimeout):
		return nil, r.wait(holder, lockPause)
	case err != nil:
		return nil, fmt.Errorf("run %s: %w", c, err)
	default:
		return out, runErr
	}
}

func (r retryingRunner) wait(who string, pause time.Duration) error {
	return &drift.Wait{
		Until:  r.now().Add(pause),
		Reason: "the package manager is locked: " + who,
		GiveUp: r.want.lockTimeout,
	}
}

// busy returns who has locked the package manager, if a command failed because of that.
func (r retryingRunner) busy(err error, exit *command.ExitError) string {
	var running *command.RunningError
	switch {
	case errors.As(err, &running):
		return "unit " + running.Unit + " still runs"
	case !errors.As(err, &exit):
		return ""
	case exit.Code == r.LockedCode:
		message := "another program runs"
		for line := range strings.Lines(exit.Stderr) {
			if strings.Contains(line, "locked") {
				message = strings.TrimSpace(line)
			}
		}

		if strings.Contains(message, "(") { // it names the program
			return message
		}

		return cmp.Or(holder(r.files, r.Manager), message)
	case !mayBeLocked.MatchString(exit.Stderr): // it failed for another reason
		return ""
	}

	return holder(r.files, r.Manager)
}

// holder names the process that has locked a package manager, according to /proc: the
// one with the first of the lock files, because a program's helpers lock the others. It
// returns "" if there is none, or if /proc does not show it.
func holder(files *host.View, m Manager) (who string) {
	locks := append(slices.Clone(m.Locks), m.LockFile)
	first := len(locks) // the index of the first lock that is known to be open

	for _, pid := range lockers(files, m) {
		open, readErr := files.List("/proc/" + pid + "/fd")
		name, _ := files.Read("/proc/"+pid+"/comm", 1<<10)
		name = bytes.TrimSpace(name)

		for _, fd := range open {
			to, err := files.Readlink("/proc/" + pid + "/fd/" + fd)
			readErr = cmp.Or(readErr, err)

			i := slices.IndexFunc(locks, func(lock string) bool {
				return lock != "" && strings.HasSuffix(to, lock) // in a chroot the path is longer
			})
			if err == nil && i >= 0 && i < first {
				first = i
				who = fmt.Sprintf("process %s (%s)", pid, name)
			}
		}

		// An unprivileged pod may not see what a pacman has open.
		hidden := readErr != nil && !host.IsMissing(readErr)
		if who == "" && m.LockFile != "" && hidden && string(name) == "pacman" {
			who = fmt.Sprintf("process %s (%s)", pid, name)
		}
	}

	return who
}

// lockers lists the processes that may have locked a package manager. Files of the same
// name in containers are other files.
func lockers(files *host.View, m Manager) (processes []string) {
	if _, err := files.Lstat(m.LockFile); m.LockFile != "" && err == nil {
		processes, _ = files.List("/proc")
		return processes
	}

	inodes := map[string]bool{}
	for _, lock := range m.Locks {
		if info, err := files.Stat(lock); err == nil {
			inodes[strconv.FormatUint(info.Inode(), 10)] = true
		}
	}

	list, _ := files.Read("/proc/locks", maxLocks)
	for line := range strings.Lines(string(list)) {
		// 1: POSIX  ADVISORY  WRITE 1234 08:01:131 0 EOF
		fields := strings.Fields(line)
		if len(fields) < 8 || fields[1] == "->" { // an arrow marks a process that waits
			continue
		}

		pid := fields[4]
		file := fields[5]
		inode := file[strings.LastIndexByte(file, ':')+1:]
		if inodes[inode] {
			processes = unique(processes, pid)
		}
	}

	return processes
}
