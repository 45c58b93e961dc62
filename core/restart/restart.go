// Package restart restarts units after a change: not too few, not too often, and with
// proof.
package restart

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The phases of a Record.
const (
	Ensuring   = "ensuring"
	Restarting = "restarting"
)

// Record is the part that must survive a crash. Phase is "ensuring" from before the
// change, and "restarting" after it. Units maps each unit to the InvocationID it had
// after the change and before its restart. A unit leaves Units after its restart if its
// InvocationID cannot prove the restart later.
//
// ReloadUnits are those in Units to reload and not to restart, each with the time of its
// last change of state, as systemd printed it after the change.
type Record struct {
	Phase  string            `json:"phase"`
	Units  map[string]string `json:"units"`
	Order  []string          `json:"order,omitempty"`  // names in Units in restart order; others follow by name
	Why    string            `json:"why,omitempty"`    // for kata, the digest of the content
	Reload bool              `json:"reload,omitempty"` // run daemon-reload before the first restart
	Loaded string            `json:"loaded,omitempty"` // with Reload: when systemd last read its unit files, as printed after the change

	ReloadUnits map[string]string `json:"reloadUnits,omitempty"`
}

// A Journal stores one Record durably: in a synced file, or in annotations of a Node
// that one PATCH writes.
type Journal interface {
	// Load returns ok=false if there is no record. An unreadable record is an error.
	Load(ctx context.Context) (rec Record, ok bool, err error)
	Save(ctx context.Context, r Record) error
	// Clear records that all restarts are proven: a file is removed, kata writes
	// "done".
	Clear(ctx context.Context) error
}

// Verify completes the restarts of a journal, then clears it. In phase "ensuring" the
// change may have been made, so it reads the InvocationIDs first. Then it runs the
// daemon-reload, if one is required, and handles each unit within 90 s:
//
//	InvocationID as recorded: restart the unit.
//	InvocationID new, unit active or a successful oneshot: the restart is proven.
//	InvocationID new, unit failed: save the new id and return an error. The next
//	  Prove restarts the unit again; the caller backs off.
//
// The restart's exit code is the proof for units that systemd has unloaded, such as a
// finished oneshot. A note names each unit that is stopped, or that systemd did not start
// again because of a condition.
//
// A unit to reload is reloaded unless it was started or reloaded since the change, and the
// exit code is the proof. It is left alone if it does not run.
//
// After an error with one unit Prove continues with the others; after a failed
// daemon-reload it stops. A unit stays in the record as long as it may run with its
// previous configuration, also if systemd refuses to restart it, as for a masked one. A
// unit that exits at once is reported once and dropped. If systemctl is missing, or
// answers as in a chroot, Prove returns an error. Without a record it does nothing.
func (p Pending) Verify(ctx context.Context) error {
	rec, ok, err := load(ctx, p.Journal)
	if err != nil || !ok {
		return err
	}
	_, err = p.prove(ctx, rec)
	return err
}

// prove is Prove for a record. It returns how many units were restarted or reloaded.
func (p Pending) prove(ctx context.Context, rec Record) (proven int, err error) {
	if rec.Phase == Ensuring {
		if err := p.changed(ctx, &rec, rec.Names()); err != nil {
			return 0, err
		}
	}
	u := prover{Pending: p, rec: &rec}
	var failed []error
	for _, name := range rec.Names() {
		verb, prove := "restart", u.unit
		if rec.reloadsUnit(name) {
			verb, prove = "reload", u.reloadUnit
		}
		err, note := prove(ctx, name), idle("")
		switch {
		case err == nil:
			proven++
			continue
		case errors.As(err, &note):
			p.Note(name + " " + string(note))
			continue
		}
		failed = append(failed, fmt.Errorf("%s %s: %w", verb, name, err))
		if fatal := new(stop); errors.As(err, &fatal) || ctx.Err() != nil {
			break
		}
	}
	if len(failed) == 0 {
		_, err = u.reload(ctx)
		failed = append(failed, err)
	}
	err = p.left(errors.Join(failed...))
	if err == nil || !rec.Reload && len(rec.Units) == 0 {
		err = errors.Join(err, p.Journal.Clear(ctx))
	}
	return proven, err
}

// load reads the record and checks it.
func load(ctx context.Context, j Journal) (Record, bool, error) {
	rec, ok, err := j.Load(ctx)
	if err != nil || !ok {
		return Record{}, false, err
	}
	if err := rec.valid(); err != nil {
		return Record{}, false, fmt.Errorf("restart record: %w", err)
	}
	rec.Units, rec.ReloadUnits = maps.Clone(rec.Units), maps.Clone(rec.ReloadUnits)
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

// name returns the name that the record has, or had, for a unit: "ssh" and "ssh.service"
// are the same.
func (r Record) name(unit string) (name string, ok bool) {
	for _, name := range append(r.Names(), r.Order...) {
		if FullName(name) == FullName(unit) {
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
	return reload
}

// reloads reports whether the record requires a daemon-reload and no restart.
func (r Record) reloads() bool { return r.Reload && len(r.Units) == 0 }

func (r Record) valid() error {
	if r.Phase != Ensuring && r.Phase != Restarting {
		return fmt.Errorf("phase %q: want %s or %s", r.Phase, Ensuring, Restarting)
	}
	for _, name := range slices.Sorted(maps.Keys(r.Units)) {
		if err := ValidUnit(name); err != nil {
			return err
		}
	}
	return nil
}

// readable rejects a record whose units are missing. An empty object is valid: the last
// unit may have left the record.
func (r Record) readable() error {
	if r.Phase == Restarting && !r.Reload && r.Units == nil {
		return errors.New("phase restarting without units: nobody knows what to restart")
	}
	return r.valid()
}

// changed records that the change was made: it reads the InvocationIDs of names and saves
// the record as "restarting". It reads all or saves nothing: an unread id must not look like
// that of a stopped unit. It drops units that are stopped, because Keel starts no units,
// unless an earlier restart may have stopped them, see torn.
func (p Pending) changed(ctx context.Context, rec *Record, names []string) error {
	var stopped []string
	for _, name := range names {
		s, err := look(ctx, p.Run, name)
		if err != nil {
			return p.left(fmt.Errorf("restart %s: %w", name, err))
		}
		reload := rec.reloadsUnit(name)
		if reload && s.down() || !reload && s.stopped() && (rec.Units[name] == "" || !torn(name)) {
			stopped = append(stopped, name+" "+notRunning(reload))
			delete(rec.Units, name)
			continue
		}
		rec.Units[name] = s.id
		if reload {
			rec.ReloadUnits[name] = s.since
		}
	}
	if rec.Reload {
		at, err := loaded(ctx, p.Run)
		if err != nil {
			return p.left(err)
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

// maxUnit is the maximum length of a unit name in systemd.
const maxUnit = 255

// ValidUnit returns an error unless name matches ^[A-Za-z0-9@._:\\][A-Za-z0-9@._:\\-]*$
// and has at most 255 bytes. To systemctl a valid name is neither an option nor a
// pattern nor a path.
func ValidUnit(name string) error {
	const others = `@._:\-`
	bad := func(r rune) bool {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
		return !letter && (r < '0' || r > '9') && !strings.ContainsRune(others, r)
	}
	switch {
	case name == "":
		return errors.New("unit name is empty")
	case len(name) > maxUnit:
		return fmt.Errorf("unit name %q…: has %d bytes, want at most %d", name[:20], len(name), maxUnit)
	case name[0] == '-':
		return fmt.Errorf("unit name %q: must not begin with -", name)
	case strings.ContainsFunc(name, bad):
		return fmt.Errorf("unit name %q: want letters, digits and %s only", name, others)
	}
	return nil
}
