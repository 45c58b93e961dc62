package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// Field is the leaf that lists the units with a pending restart. It is declared as nil,
// so a pending restart is drift. Below it are the steps without restarts: Reload for a
// daemon-reload, ReloadUnits for units that are reloaded.
const (
	Field       = "restart"
	Reload      = "daemon-reload"
	ReloadUnits = "reload"
)

// Pending runs the restarts that changes to one thing require. Its targets survive a
// SIGKILL between any two steps: the next run continues from the journal.
type Pending struct {
	Name       string // of what changes, for messages; empty: keel restarts does not know the journal
	Journal    Journal
	Run        command.Runner
	Query      command.Runner  // asks equal queries once in a pass
	View       *host.View      // the machine
	Root       string          // its root directory, for messages
	Forget     func()          // drops cached observations of the machine
	OnVerified func(units int) // receives the number of units whose restart or reload was proven
	Note       func(sentence string)
	// Plain restarts services with systemctl restart and systemctl show alone. systemd may
	// then refuse a start because of the unit's start limit, which is an error.
	Plain bool
	// Unlist is the advice how to no longer restart a unit; empty: it is listed in services.
	// Reach is the advice if systemd does not answer; empty: with exec modes.
	Unlist, Reach string
	// Last drops units that do not exist: nobody corrects their names any more.
	Last bool
}

// Units are the systemd units that a change requires to restart and to reload, in order.
type Units struct{ Restart, Reload []string }

func (u Units) all() []string { return slices.Concat(u.Restart, u.Reload) }

// String is what happens to the units, such as "restart a.service, reload b.service".
func (u Units) String() string {
	var said []string
	if len(u.Restart) > 0 {
		said = append(said, "restart "+strings.Join(u.Restart, ", "))
	}
	if len(u.Reload) > 0 {
		said = append(said, "reload "+strings.Join(u.Reload, ", "))
	}
	return strings.Join(said, ", ")
}

// After returns a target that applies change and then restarts and reloads units. Without
// units it drops restarts that an earlier change required. paths are the files that
// change writes: if systemd reads one of them, a change is followed by a daemon-reload,
// also without units.
func (p Pending) After(change drift.Planner, units Units, paths []string) drift.Planner {
	return &target{Planner: change, pending: p, units: units, paths: paths}
}

// Leftover returns a target for a record whose change is no longer managed: its pending
// restarts still happen.
func (p Pending) Leftover(id string) drift.Planner { return leftover{id, p} }

type leftover struct {
	id      string
	pending Pending
}

func (l leftover) ID() string { return l.id }

func (l leftover) Forget() { l.pending.Forget() }

func (l leftover) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	none, units := l.pending.leaf(ctx)
	return drift.State{none}, drift.State{units}, nil
}

func (l leftover) Plan(ctx context.Context, r drift.Report) ([]drift.Step, error) {
	switch rec, open, err := l.pending.Journal.Load(ctx); {
	case err != nil:
		return []drift.Step{l.pending.refuse(r, err)}, nil
	case open:
		return []drift.Step{l.pending.step(rec.units(), l.known)}, nil
	}
	return nil, nil
}

// known drops units that systemd does not know. Otherwise the restart of a misspelt unit
// would stay pending forever: nobody corrects a name in a leftover record.
func (l leftover) known(ctx context.Context, rec *Record) error {
	for _, name := range rec.Names() {
		s, err := look(ctx, l.pending.Run, name)
		if err != nil {
			return fmt.Errorf("restart %s: %w", name, err)
		}
		if s.load == "not-found" {
			delete(rec.Units, name)
		}
	}
	return nil
}

// leaf returns both sides of Leaf: declared nil, and the units in the journal as
// observed.
func (p Pending) leaf(ctx context.Context) (declared, observed drift.Field) {
	declared.Path, observed.Path = drift.Path{Field}, drift.Path{Field}
	switch rec, open, err := p.Journal.Load(ctx); {
	case err != nil:
		observed.Value = drift.UnknownFrom(err)
	case open:
		observed.Value = slices.Sorted(maps.Keys(rec.Units))
		if rec.reloads() {
			observed.Value = []string{Reload}
		}
	}
	return declared, observed
}

// step returns the step that restarts and reloads units and proves it. First it calls
// update, which drops from the record what is no longer required.
func (p Pending) step(units Units, update func(context.Context, *Record) error) drift.Step {
	step := drift.Step{
		Text:     units.String(),
		Writes:   []drift.Path{{Field}},
		Deferred: true, // one restart serves all targets of a pass
		DryRun: func(ctx context.Context) error {
			return p.left(p.reach(ctx, units))
		},
	}
	none := len(units.all()) == 0
	switch {
	case none:
		step.Text, step.Writes = "make systemd read its unit files again", []drift.Path{{Field, Reload}}
	case len(units.Restart) == 0:
		step.Writes = []drift.Path{{Field, ReloadUnits}}
	}
	step.Do = func(ctx context.Context) (bool, error) {
		rec, open, err := load(ctx, p.Journal)
		if err != nil || !open {
			return false, err
		}
		defer p.Forget()
		if err := update(ctx, &rec); err != nil {
			return false, p.left(err)
		}
		if rec.reloads() && !booted(p.View) {
			p.Note(notBooted)
			return true, p.Journal.Clear(ctx)
		}
		proven, err := p.prove(ctx, rec)
		if err != nil {
			return false, err
		}
		p.OnVerified(proven)
		return proven > 0 || none, nil
	}
	return step
}

// reach returns why the units cannot be restarted; without units, why systemd cannot
// reload. It adds a note for each unit that would not be restarted, or does not exist: the
// change itself may install it.
func (p Pending) reach(ctx context.Context, units Units) error {
	if len(units.all()) == 0 && booted(p.View) {
		_, err := loaded(ctx, p.Run)
		return err
	}
	for i, name := range units.all() {
		s, err := look(ctx, p.Run, name)
		if err != nil {
			return err
		}
		reload := i >= len(units.Restart)
		switch {
		case s.load == "masked" && !s.down():
			p.Note(name + " is masked and runs: unmask or stop it, unless a change of this run does")
		case s.load == "not-found":
			p.Note(name + " does not exist on this host: correct the name, unless a change of this run installs it")
		case reload && s.down() || !reload && s.stopped():
			p.Note(name + " " + notRunning(reload))
		}
	}
	return nil
}

// left adds to an error that no retry can overcome how to drop the pending restart.
func (p Pending) left(err error) error {
	if fatal := new(stop); errors.As(err, &fatal) {
		return p.until(advise(err, cmp.Or(p.Reach, otherwise)))
	}
	return err
}

// unlist returns how to no longer restart a unit.
func (p Pending) unlist() string { return cmp.Or(p.Unlist, "remove it from services") }

// until adds to an error how to drop the restart, which stays pending until an operator
// has acted.
func (p Pending) until(err error) error {
	if p.Name == "" {
		return err
	}
	drop := []string{"keel", "restarts", "drop", p.Name}
	if p.Root != "" && p.Root != "/" {
		drop = append(drop, "--root", p.Root)
	}
	return fmt.Errorf("%w; the restart stays pending until then, or until you drop it: %s", err, command.Cmd{Argv: drop})
}

// notBooted is the note after a change of unit files that needs no reload.
const notBooted = "systemd does not run on this root, so there is no daemon-reload: it reads its unit files when it boots"

// refuse returns a step that changes nothing: with an unreadable journal, the pending
// restarts are unknown.
func (p Pending) refuse(report drift.Report, err error) drift.Step {
	step := drift.Step{
		Text:   "manage " + p.Name,
		Refuse: "nobody knows which restarts are pending: " + err.Error(),
	}
	for _, f := range report {
		step.Writes = append(step.Writes, f.Path)
	}
	return step
}
