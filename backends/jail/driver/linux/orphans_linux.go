package linux

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// killChildrenFirst kills the process group of a session so that each parent reaps its children. A jail without an
// init would otherwise inherit them, and PostgreSQL takes a killed child for a crash. It gives up after a while.
func (j jails) killChildrenFirst(ctx context.Context, name string, group int) {
	poll := startStopPoll()
	poll.Timeout = 2 * time.Second

	_ = poll.Until(ctx, func() (bool, error) { // the caller kills the rest
		leaves := leavesOf(group)
		for _, pid := range leaves {
			_ = j.signal(name, mainContainer, pid, unix.SIGKILL) // the same
		}

		return len(leaves) == 0, nil
	})
}

// leavesOf returns the members of a process group that have no child in it, not even a zombie.
func leavesOf(group int) []int {
	all, _ := procfs.AllProcs() // then there are none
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
