package converge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/session"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/rollback"
)

var errTooLate = errors.New("too late: the last apply is being reverted")

// Confirm keeps the changes of the last apply, if the caller's login proves that the host can still be
// reached. It reports whether there was something to confirm. The caller holds the host lock.
func Confirm(ctx context.Context, env plugin.Env) (confirmed bool, err error) {
	err = withTransaction(env, func(_ *host.Tree, tx *rollback.Transaction) error {
		phase, err := tx.Check(ctx)
		switch {
		case err != nil, phase == rollback.Idle:
			return err
		case phase == rollback.Aborted:
			return errTooLate
		case phase == rollback.Reverted:
			result := tx.Result()
			return fmt.Errorf("too late: the last apply was reverted: %s",
				strings.Join(append([]string{result.Cause}, result.Problems...), "; "))
		case phase == rollback.Pending:
			if err := commit(env, tx); err != nil {
				return err
			}
		}

		confirmed = true
		return tx.Close(ctx)
	})

	return confirmed, err
}

func commit(env plugin.Env, tx *rollback.Transaction) error {
	var finished finishedRecord
	if err := tx.Load(finishedFile, &finished); err != nil {
		return err
	}

	if finished.At == 0 {
		return errors.New("the last apply was interrupted: run keel spec undo, and apply again")
	}

	h, release, err := observe.NewHost(env).Open()
	if err != nil {
		return err
	}
	defer release()

	login, err := session.Of(h, os.Getpid())
	if err != nil {
		return err
	}

	if err := login.CheckProvesAccess(finished.At); err != nil {
		return fmt.Errorf("%w: confirm on the console, or with ssh -o ControlPath=none HOST sudo keel spec confirm",
			err)
	}

	err = tx.Commit()
	if host.IsMissing(err) {
		return errTooLate
	}

	return err
}

// UndoOptions configure Undo.
type UndoOptions struct {
	// Force overwrites files that have changed since.
	Force bool
	// AllowLockout restores a state in which nobody can administer the host over SSH.
	AllowLockout bool
}

// Undo restores the state before the last apply. The caller holds the host lock.
func Undo(ctx context.Context, env plugin.Env, o UndoOptions) (result rollback.UndoReport, err error) {
	h, release, err := observe.NewHost(env).Open()
	if err != nil {
		return result, err
	}
	defer release()

	if !h.Live {
		env.Run = offlineRunner(env.Run)
	}

	err = withTransaction(env, func(_ *host.Tree, tx *rollback.Transaction) error {
		// If this process is killed, the watchdog finishes the work. Until then it waits for the lock.
		if err := tx.Abort(ctx, "keel spec undo was run"); err != nil {
			return err
		}

		phase, err := tx.Phase()
		if err != nil {
			return err
		}

		options := rollback.UndoOptions{
			Force:    o.Force || phase == rollback.Aborted, // as the watchdog would
			Together: accountFiles(),
			Booted:   h.Booted(),
		}

		if !o.AllowLockout && phase != rollback.Aborted {
			options.Check = func(files map[string]string) error { return checkUndo(ctx, h, files) }
		}

		result, err = tx.Undo(ctx, options)
		if err != nil || phase == rollback.Idle {
			return err
		}

		return tx.Close(ctx)
	})

	return result, err
}

// checkUndo returns an error if restoring files would end remote access. Others may have relied on the
// apply since, or only some of its changes can be reverted.
func checkUndo(ctx context.Context, h observe.Host, files map[string]string) error {
	after := h
	after.Staged = files

	after, release, err := after.Open()
	if err != nil {
		return err
	}
	defer release()

	if err := errors.Join(checkRestoredAccounts(h, after), checkRestoredFirewall(ctx, h, after)); err != nil {
		return &report.ExitError{
			Code: report.ExitFailed,
			Err:  fmt.Errorf("nothing was restored, because %w; to go ahead, use --allow-lockout", err),
		}
	}

	return nil
}

func checkRestoredAccounts(now, after observe.Host) error {
	current, currentErr := readAccess(now)
	restored, restoredErr := readAccess(after)

	if understood := currentErr == nil && restoredErr == nil; understood {
		return current.CheckBecoming(restored)
	}

	return nil // the undo may be the repair
}

func checkRestoredFirewall(ctx context.Context, now, after observe.Host) error {
	check := func(h observe.Host) error {
		rules := firewall.Ruleset(conf.Lines(h.ReadFile(firewall.File).Text))
		if len(rules) == 0 {
			return nil
		}

		return firewall.CheckSSH(ctx, h, rules.Ports("tcp"))
	}

	if isOpen := check(now) == nil; isOpen {
		return check(after)
	}

	return nil
}

// offlineRunner refuses the recorded commands that act on a running system. The root may have been
// running when they were recorded, and in a chroot they would change this machine's name or firewall.
func offlineRunner(run command.Runner) command.Runner {
	return command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		changesLinks := len(c.Argv) > 1 && (c.Argv[1] == "enable" || c.Argv[1] == "disable")
		if c.Argv[0] == "systemctl" && changesLinks {
			return run.Run(ctx, c)
		}

		return nil, fmt.Errorf("%s was not run, because the root is not the live system", c)
	})
}
