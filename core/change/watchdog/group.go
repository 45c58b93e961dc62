package watchdog

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/host"
)

// A group is a set of watchdogs whose changes are committed or rolled back together. The first one
// supervises the update, and the others are named in Update.With.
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

// storedGroup returns w and the other watchdogs whose changes are committed or rolled back together
// with it, according to w's files. While the update is still pending, it returns only w.
func (w *Watchdog) storedGroup() group { return w.group(w.storedUpdate()) }

// storedUpdate returns the update that was committed or aborted, or the zero value if there is none.
func (w *Watchdog) storedUpdate() (u Update) {
	if file, _ := w.first(string(Committed), string(Aborted)); file != "" {
		_ = w.Load(file, &u) // a rollback reports this error itself
	}

	return u
}

// records returns the readable undo records of all watchdogs in the group. It first calls
// completeLog, in case Keel died before it could record what a script changed.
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

// shareReboot records for every watchdog in the group that their shared update rebooted the host,
// if it did. A later undo of any of their changes then reboots the host too. The watchdogs named in
// except get no such record (see Update.NoReboot).
func (g group) shareReboot(ctx context.Context, except []string) error {
	rebooted, err := g[0].Rebooted()
	if !rebooted {
		return err
	}

	for _, w := range g[1:] {
		if !slices.Contains(except, w.name) {
			err = errors.Join(err, w.Save(ctx, rebootDone, struct{}{}))
		}
	}

	// Remove the original record last, so that an interrupted call can be repeated.
	if err == nil && slices.Contains(except, g[0].name) {
		return g[0].remove(rebootDone)
	}

	return err
}
