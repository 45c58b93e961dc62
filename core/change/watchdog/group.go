package watchdog

import (
	"context"
	"errors"

	"github.com/tlspu/keel/core/host"
)

// A group is a watchdog, followed by those of its Update.With.
type group []*Watchdog

func (w *Watchdog) group(u Update) group {
	members := group{w}

	for _, name := range u.With {
		member := *w
		member.name = name
		members = append(members, &member)
	}

	return members
}

// storedGroup returns the group of an update that is decided.
func (w *Watchdog) storedGroup() group {
	var u Update
	if file, _ := w.first(string(Committed), string(Aborted)); file != "" {
		_ = w.Load(file, &u) // a rollback has reported the error
	}

	return w.group(u)
}

// records completes all logs, and returns their readable records.
func (g group) records(ctx context.Context) (all []*host.UndoRecord, errs []error) {
	for _, w := range g {
		log := w.Log()
		errs = append(errs, w.completeLog(ctx, log))

		records, err := log.Records()

		all = append(all, records...)
		errs = append(errs, log.CheckExists(), err)
	}

	return all, errs
}

func (g group) dropCheckpoints() (err error) {
	for _, w := range g {
		err = errors.Join(err, w.remove(checkpointFile))
	}

	return err
}

// shareReboot tells all members that the host has booted into their changes, so that their undo reboots too.
func (g group) shareReboot(ctx context.Context) error {
	rebooted, err := g[0].Rebooted()
	if !rebooted {
		return err
	}

	for _, w := range g[1:] {
		err = errors.Join(err, w.Save(ctx, rebootDone, struct{}{}))
	}

	return err
}
