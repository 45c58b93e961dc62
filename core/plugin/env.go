package plugin

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// RequireRoot returns an error if e.Root is the running system and the user is not root. It compares e.Root with / by
// device and inode, so a symlink to / is detected too. The argument names the setting that e.Root came from, and is
// only used in the error message.
func (e Env) RequireRoot(setting string) error {
	if e.UID == 0 {
		return nil
	}

	this, err := os.Stat("/")
	if err != nil {
		return err
	}

	that, err := os.Stat(e.Root)
	switch {
	case err != nil:
		return report.Exitf(report.ExitUnreadable, "%s: %w", setting, err)
	case !os.SameFile(this, that):
		return nil
	}

	return &report.ExitError{
		Code: report.ExitNeedsRoot,
		Err: fmt.Errorf(
			"%s %s is this machine: changing it requires root; run keel as root, or preview with --dry-run",
			setting, e.Root),
	}
}

// Lock takes the machine's lock for one run of a target, and records the given name as the lock's holder. It waits at
// most LockTimeout, or tries once if that is 0. Lock also fails if the root directory was replaced or mounted over
// since the tree was opened, because the run would then change the wrong directory.
func (e Env) Lock(ctx context.Context, tree *host.Tree, who string) (unlock func(), err error) {
	waiting, cancel := context.WithTimeout(ctx, e.LockTimeout)
	defer cancel()

	unlock, err = tree.Lock(waiting, who)
	if held, ok := errors.AsType[*host.LockedError](err); ok && ctx.Err() == nil {
		return nil, fmt.Errorf("the lock of root %s is held by %s (waited %s): retry when the lock is released, "+
			"or wait longer with --lock-timeout",
			e.Root, held.By, e.LockTimeout)
	}

	if err != nil {
		return nil, err
	}

	replaced, err := tree.Replaced()
	switch {
	case err != nil:
		unlock()
		return nil, err
	case replaced:
		unlock()
		return nil, fmt.Errorf("root %s: the directory was replaced or mounted over: run again", e.Root)
	}

	return unlock, nil
}
