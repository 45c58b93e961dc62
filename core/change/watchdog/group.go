package watchdog

import (
	"context"
	"errors"

	"github.com/tlspu/keel/core/host"
)

// A group is the set of watchdogs that share the outcome of one update. The first is the watchdog that supervises the
// update, and the others are named in Update.With.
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

// storedGroup returns the watchdogs that share the outcome of the stored update. If that update is neither committed
// nor aborted, the group contains only this watchdog.
func (w *Watchdog) storedGroup() group {
	var u Update
	if file, _ := w.first(string(Committed), string(Aborted)); file != "" {
		_ = w.Load(file, &u) // a rollback reports this error itself
	}

	return w.group(u)
}

// records returns the readable undo records of all watchdogs in the group. It first adds to each log any lockout that a
// script caused before Keel could record it (see completeLog).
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

// shareReboot copies the marker of a completed reboot from the first watchdog to the other members. A later undo of any
// member then knows that it must reboot too.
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
