package transaction

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"path"
	"strings"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/host"
)

// A log is a history.Writer or a host.UndoLog.
type log interface {
	host.Recorder
	Seal(ctx context.Context) error
}

// Record implements host.Recorder.
func (t *Transaction) Record(ctx context.Context, change host.Change) error {
	c := t.current

	switch {
	case change.IsOwn() && (c == nil || c.preserved[change.Path()]):
		return nil
	case c == nil:
		return errors.New("the change is not part of a plan (a bug in Keel)")
	case change.IsOwn():
		c.preserved[change.Path()] = true
		change.Secret = false
	case !change.Void:
		if err := t.guardChange(ctx, change); err != nil {
			return err
		}
	}

	if err := t.record(ctx, change); err != nil {
		return err
	}

	if runsCommand := change.File == nil && change.Account == nil && !change.Void; runsCommand {
		return t.setCheckpoint(ctx, t.guard.before.checkpoint)
	}

	return nil
}

// setCheckpoint gives the watchdogs a checkpoint, or takes it away if it is nil.
func (t *Transaction) setCheckpoint(ctx context.Context, c *revert.Checkpoint) (err error) {
	if c == t.checkpoint {
		return nil
	}

	if t.Watchdog != nil {
		err = t.Watchdog.SetCheckpoint(ctx, c)
	}

	if t.confirmation != nil {
		err = errors.Join(err, t.confirmation.watchdog.SetCheckpoint(ctx, c))
	}

	if err == nil {
		t.checkpoint = c
	}

	return err
}

// guardChange looks at what the last command has done, and at the next change. A lockout that is allowed still
// needs its watchdog.
func (t *Transaction) guardChange(ctx context.Context, change host.Change) error {
	c := t.current
	past := t.guard.recheck()
	next := t.guard.check(ctx, change)

	switch {
	case t.guards(c):
		c.refusal = cmp.Or(c.refusal, past, next)
		return cmp.Or(past, next)
	case past != nil:
		return t.guard.before.recordDifferences(ctx, t.writer, host.RecorderFunc(t.record))
	default:
		return nil
	}
}

// record passes a change on to the history and to the watchdogs.
func (t *Transaction) record(ctx context.Context, change host.Change) (err error) {
	if t.ConfirmWithin > 0 && t.confirmation == nil {
		t.confirmation, err = armConfirmation(ctx, t.env, t.tree, t.ConfirmWithin)
		if err == nil {
			err = t.confirmation.watchdog.SetKernel(ctx, t.kernel)
		}
		if err != nil {
			return err
		}
	}

	// Its owner and other programs add keys, whoever has written the file.
	if strings.HasPrefix(path.Base(change.Path()), "authorized_keys") && !change.Secret {
		change = change.AsShared()
	}

	c := t.current
	c.touched = c.touched || !change.IsOwn()
	c.touchedAccess = c.touchedAccess || touchesAccess(change)
	change.Document = c.Name
	change.InSnapshot = c.kernel.Covers(change.Script)

	if change.Uncopied != "" {
		t.warnOfLoss(c, change.Uncopied)
	} else {
		t.warnOfSize(c, change.Path(), change.Size)
	}

	for _, log := range t.logs() {
		change.Source = nil
		if !c.described[log] {
			change.Source, _ = json.Marshal(c.Document) // it has only plain fields
		}

		if err := log.Record(ctx, change); err != nil {
			return err
		}

		c.described[log] = true
	}

	return nil
}

func (t *Transaction) logs() []log {
	logs := []log{t.writer}

	if t.watchdogLog != nil {
		logs = append(logs, t.watchdogLog)
	}

	if t.confirmation != nil {
		logs = append(logs, t.confirmation.log)
	}

	return logs
}
