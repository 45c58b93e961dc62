package agent

import (
	"context"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
)

// stateDiskFile is the file that records which file system the agent's state directory was on when
// the agent last started. The path is relative to the run directory, which is cleared at boot.
const stateDiskFile = "/state-disk"

// checkStateDisk fails if the state directory has moved to another file system while jails are running. Those jails
// still write to the old disk, so a reboot would silently lose everything that they wrote after the move. If the check
// passes, it records the current file system in the driver's run directory.
func checkStateDisk(ctx context.Context, run *host.Tree, dir string, jails driver.Jails) error {
	var current string

	for _, path := range []string{dir, dir + "/data"} {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil {
			return fmt.Errorf("find the disk of %s: %w", path, err)
		}

		current += fmt.Sprintln(st.Dev)
	}

	previous, err := run.Read(stateDiskFile, 1<<10)
	if err != nil && !host.IsMissing(err) {
		return err
	}

	if err == nil && string(previous) != current {
		all, err := jails.List(ctx)
		if err != nil {
			return err
		}

		for _, jail := range all {
			if jail.Alive || jail.Unknown != "" {
				return fmt.Errorf("the state directory %s is on another disk now, but the running jails still write to the old "+
					"one, so a reboot would lose data: stop the agent, put the old directory back, start the agent, "+
					"run keel jail-agent shutdown, and copy the directory again", dir)
			}
		}
	}

	_, err = run.Put(ctx, stateDiskFile, strings.NewReader(current), host.Attr{Private: true})

	return err
}
