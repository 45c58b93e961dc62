package linux

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// killChildrenFirst kills the process group of an exec session, children before parents, so that each parent reaps its
// own children. It gives up after two seconds. In a jail without an init, the jail's command would otherwise inherit
// the orphans. PostgreSQL, for example, treats such a killed child as a crash.
func (j jails) killChildrenFirst(ctx context.Context, name string, group int) {
	poll := startStopPoll()
	poll.Timeout = 2 * time.Second

	_ = poll.Until(ctx, func() (bool, error) { // the caller kills the rest
		leaves := leavesOf(group)
		for _, pid := range leaves {
			_ = j.signal(name, mainContainer, pid, unix.SIGKILL) // the caller also handles a failure here
		}

		return len(leaves) == 0, nil
	})
}

// leavesOf returns the members of a process group that have no child in that group, not even a zombie.
func leavesOf(group int) []int {
	all, _ := procfs.AllProcs() // after an error, the result is empty
	parents := map[int]int{}

	for _, process := range all {
		if stat, err := process.Stat(); err == nil && stat.PGRP == group {
			parents[stat.PID] = stat.PPID
		}
	}

	leaves := maps.Clone(parents)
	for _, parent := range parents {
		delete(leaves, parent)
	}

	return slices.Collect(maps.Keys(leaves))
}
