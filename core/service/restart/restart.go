// Package restart restarts systemd units and rc.d services after a change, and verifies the result. A Change plans the
// steps around the change, Pending performs the restarts, and a Journal stores them as a Record, so that a crash
// neither loses a restart nor repeats it. The nodeconfig backend and the kata agent are the main callers.
//
// A process that is killed between a change and its restart finds no drift the next time, and would lose the restart.
// The journal is therefore saved before the change. Reloads use the same journal. Restarts wait until the end of a
// pass, where one satisfies all journals. Otherwise eight NodeConfigs that list one unit would hit systemd's start
// limit, and leave the unit down.
package restart

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/systemd"
)

// The phases of a Record.
const (
	Ensuring   = "ensuring"
	Restarting = "restarting"
)

// Record is the persistent state of pending restarts. Phase is "ensuring" before the change and "restarting" after it.
//
// Units maps each unit to the InvocationID that it had after the change, so a different ID shows that the unit has been
// restarted. If the ID cannot show that, as for a finished oneshot, the unit is removed from Units after its restart.
//
// ReloadUnits holds the Units that are reloaded instead of restarted. Each value is the time of the unit's last state
// change, as systemd printed it after the change.
type Record struct {
	Phase string            `json:"phase"`
	Units map[string]string `json:"units"`
	// Order is the restart order of Units. Units that it does not list follow, sorted by name.
	Order  []string `json:"order,omitempty"`
	Reload bool     `json:"reload,omitempty"` // run daemon-reload before the first restart
	// Loaded is the time of the last daemon-reload, as systemd printed it after the change. It is set only with Reload.
	Loaded string `json:"loaded,omitempty"`

	ReloadUnits map[string]string `json:"reloadUnits,omitempty"`
	// Dependents are units that systemd stops along with the restarted units. They were active before the restart, and
	// must be active again after it.
	Dependents []string `json:"dependents,omitempty"`
	// Down lists the units that are down because of Keel's own restart or reload. Unlike a unit that an operator
	// stopped, they remain pending, and the next attempt starts them.
	Down []string `json:"down,omitempty"`
}

// A Journal stores one Record durably, either in a synced file or in annotations of a Kubernetes Node that are written
// with one PATCH.
type Journal interface {
	// Load returns ok=false if there is no record. An unreadable record is an error.
	Load(ctx context.Context) (rec Record, ok bool, err error)
	Save(ctx context.Context, r Record) error
	// Clear records that all restarts are verified. A File removes its file, and the kata agent's journal writes
	// "done".
	Clear(ctx context.Context) error
}

// Verify performs and verifies the restarts that are pending in the journal, and then clears the journal. Without a
// record it does nothing. If the phase is still "ensuring", the change may have been made, so Verify first records the
// units' InvocationIDs. It then runs the daemon-reload, if one is required, and handles each unit within 90 s:
//
//	InvocationID as recorded: restart the unit.
//	InvocationID new, unit active for the stability window, or a successful oneshot:
//	  the restart is verified.
//	InvocationID new, unit crash-looping: return an error. systemd does the retrying.
//	InvocationID new, unit failed: save the new ID and return an error. The next
//	  Verify restarts the unit again; the caller backs off.
//
// A unit that systemd has unloaded, such as a finished oneshot, has no InvocationID, so Verify relies on the exit code
// of the restart. It emits a note for each unit that is stopped, or that systemd did not start again because of a
// condition.
//
// A unit that is listed for reload is reloaded unless it was started or reloaded since the change, or is stopped.
// Here too, Verify relies on the exit code, except as a Reloader describes. A failed unit is restarted instead.
//
// After an error with one unit, Verify continues with the others, but after a failed daemon-reload it stops. A unit
// remains in the record as long as it may be running with its previous configuration, even if systemd refuses to
// restart it, for example because it is masked. A unit that exits right after its start remains in the record too. If
// systemctl is missing, or responds as it does in a chroot, Verify returns an error.
func (p Pending) Verify(ctx context.Context) error {
	rec, ok, err := load(ctx, p.Journal)
	if err != nil || !ok {
		return err
	}

	run, err := p.start(ctx, rec)
	if err != nil {
		return err
	}

	return run.finish(ctx)
}

// start performs the pending restarts and reloads in rec. Call finish on the result to check that
// the units stay up.
func (p Pending) start(ctx context.Context, rec Record) (run *restarter, err error) {
	if rec.Phase == Ensuring {
		if err := p.recordChange(ctx, &rec, rec.Names()); err != nil {
			return nil, err
		}
	}

	run = &restarter{Pending: p, rec: &rec}
	var failed []error
	for _, name := range rec.Names() {
		verb := "restart"
		verify := run.unit
		if rec.reloadsUnit(name) {
			verb = "reload"
			verify = run.reloadUnit
		}

		err := verify(ctx, name)
		note := skipReason("")
		switch {
		case err == nil:
			run.count++
			continue
		case errors.As(err, &note):
			p.Note(name + " " + string(note))
			continue
		}

		failed = append(failed, fmt.Errorf("%s %s: %w", verb, name, err))

		if isFatal(err) || errors.As(err, new(*drift.Wait)) || ctx.Err() != nil {
			break
		}
	}

	if len(failed) == 0 {
		_, err = run.reload(ctx)
		failed = append(failed, err)
	}

	if err := p.withRemedy(errors.Join(failed...)); err != nil {
		return nil, run.close(ctx, err)
	}

	return run, nil
}

// finish waits until the restarted units have stayed up for long enough. It then starts stopped dependents and clears
// the journal.
func (r *restarter) finish(ctx context.Context) error {
	err := r.Verifier.Await(ctx, r.manager(), r.started...)
	if err == nil && r.Confirm != nil && len(r.started) > 0 {
		err = r.Confirm(ctx)
	}

	if err == nil {
		return r.close(ctx, r.verifyOthers(ctx))
	}

	failure, failed := errors.AsType[*systemd.UnitError](err)
	if failed {
		verb := "reload"
		if _, pending := r.rec.Units[failure.Unit]; pending {
			verb = "restart"
		}

		err = fmt.Errorf("%s %s: %w", verb, failure.Unit, r.recordFailure(ctx, failure))
		for _, other := range r.started {
			if other.Unit != failure.Unit {
				err = errors.Join(err, r.checkDown(ctx, other.Unit))
			}
		}
	}

	return r.close(ctx, err)
}

// close deletes the stored list of pending restarts, unless err is set and the list still has work
// to retry. It returns err, joined with any error from the deletion.
func (r *restarter) close(ctx context.Context, err error) error {
	if err == nil || r.rec.empty() {
		return errors.Join(err, r.Journal.Clear(ctx))
	}
	return err
}

// empty reports whether the record has no pending work.
func (r Record) empty() bool { return !r.Reload && len(r.Units)+len(r.Dependents) == 0 }

// load reads the record and checks it.
func load(ctx context.Context, j Journal) (Record, bool, error) {
	rec, ok, err := j.Load(ctx)
	if err != nil || !ok {
		return Record{}, false, err
	}

	if err := rec.valid(); err != nil {
		return Record{}, false, fmt.Errorf("restart record: %w", err)
	}

	rec.Units = maps.Clone(rec.Units)
	rec.ReloadUnits = maps.Clone(rec.ReloadUnits)
	return rec, true, nil
}

// Names returns the units in restart order.
func (r Record) Names() []string {
	var names []string
	for _, name := range r.Order {
		if _, ok := r.Units[name]; ok && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(r.Units)) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	return names
}

// name returns the name under which r lists unit, which may be spelled differently, such as "ssh"
// for "ssh.service". It also finds units whose restart is already done.
func (r Record) name(unit string) (name string, ok bool) {
	for _, name := range append(r.Names(), r.Order...) {
		if systemd.FullName(name) == systemd.FullName(unit) {
			return name, true
		}
	}

	return "", false
}

// units returns the units that the record requires to restart and to reload.
func (r Record) units() (u Units) {
	for _, name := range r.Names() {
		if r.reloadsUnit(name) {
			u.Reload = append(u.Reload, name)
		} else {
			u.Restart = append(u.Restart, name)
		}
	}

	return u
}

// reloadsUnit reports whether a unit must be reloaded instead of restarted.
func (r Record) reloadsUnit(name string) bool {
	_, reload := r.ReloadUnits[name]
	return reload && !r.IsDown(name)
}

// reloads reports whether the record requires a daemon-reload and no restart.
func (r Record) reloads() bool { return r.Reload && len(r.Units) == 0 }

func (r Record) valid() error {
	if r.Phase != Ensuring && r.Phase != Restarting {
		return fmt.Errorf("phase %q: want %s or %s", r.Phase, Ensuring, Restarting)
	}

	for _, name := range append(r.Names(), r.Dependents...) {
		if err := systemd.ValidUnit(name); err != nil {
			return err
		}
	}

	return nil
}

// readable returns an error if r, a list of pending restarts that was just loaded from a file, is
// invalid.
func (r Record) readable() error {
	// A missing "units" key is suspect, but an empty map is valid: the last unit may have been
	// removed from the record.
	if r.Phase == Restarting && !r.Reload && r.Units == nil {
		return errors.New("the record has the phase restarting without units")
	}
	return r.valid()
}

// recordChange saves in rec that the configuration change is made, and that the named units now
// need a restart. It stores each unit's systemd InvocationID, to tell later whether the unit has
// restarted. Stopped units are left out, unless Keel's own restart may have stopped them.
func (p Pending) recordChange(ctx context.Context, rec *Record, names []string) error {
	var stopped []string
	for _, name := range names {
		// Save nothing if a read fails, because a missing ID would look like a stopped unit.
		s, err := p.manager().State(ctx, name)
		if err != nil {
			return p.withRemedy(fmt.Errorf("restart %s: %w", name, err))
		}
		if !s.Down() {
			rec.setDown(name, false)
		}

		if p.staysDown(name, s) {
			delete(rec.Units, name)
			rec.setDown(name, false)

			continue
		}

		reload := rec.reloadsUnit(name)
		stoppedByKeel := rec.IsDown(name) || (rec.Units[name] != "" && p.restartsInTwoSteps(name))
		nothingToReload := reload && skipsReload(s)
		nothingToRestart := !reload && s.Stopped() && !stoppedByKeel

		if nothingToReload || nothingToRestart {
			stopped = append(stopped, name+" "+notRunning(reload))
			delete(rec.Units, name)
			continue
		}

		rec.Units[name] = s.InvocationID

		if reload {
			rec.ReloadUnits[name] = s.ActiveSince
		}
	}

	if rec.Reload {
		at, err := p.manager().UnitsLoadedAt(ctx)
		if err != nil {
			return p.withRemedy(err)
		}

		rec.Loaded = at
	}

	rec.Phase = Restarting
	if err := p.Journal.Save(ctx, *rec); err != nil {
		return err
	}

	for _, sentence := range stopped {
		p.Note(sentence)
	}

	return nil
}
