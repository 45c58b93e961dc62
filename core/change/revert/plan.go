// Package revert undoes the changes that an undo log records, for example by restoring files and removing new users.
// It starts from the present state of the host, and changes accounts only with their tools. keel undo, the lockout
// guard and the watchdog all use it, and pruning uses Decide.
package revert

import (
	"context"
	"path"
	"slices"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// A Mode says whether a Plan keeps or overwrites a file or account that someone else has edited since Keel's change.
type Mode int

// The modes. All of them keep later edits to other lines of a shared file.
const (
	// KeepLater leaves it alone.
	KeepLater Mode = iota
	// Overwrite restores it.
	Overwrite
	// Rollback restores it, but takes only Keel's lines out of a shared file.
	Rollback
	// Prune leaves it alone, and never gives back access. It is only for Decide.
	Prune
)

func (m Mode) keepsLater() bool { return m == KeepLater || m == Prune }

// Options configure a Plan.
type Options struct {
	Tree *host.Tree
	Run  command.Runner
	Mode Mode

	// Handlers revert the records that have a host.Reversal. Root is the path of Tree.
	Handlers *plugin.Registry[handler.Handler]
	Root     string

	// Recorder, if set, is told about each change. With OnlyOverwritten it gets only those that overwrite a
	// later one, and its errors do not stop them.
	Recorder        host.Recorder
	OnlyOverwritten bool

	// HasUnits is set if the changes came with units to restart or reload.
	HasUnits bool
	// Offline is set for a root that was running when the changes were made, and no longer is.
	Offline bool
	// Sensitive withholds commands and their output.
	Sensitive bool
	// Needed, if set, returns why something must be neither removed nor undone by a command, or "".
	Needed func(*host.UndoRecord) string
	// MergeOwn, if set, combines two versions of one of Keel's own files, or returns nil if the present one stays.
	MergeOwn func(path string, earlier, now []byte) []byte
	// NoReruns, unless it is empty, is the reason not to run the commands with UndoRecord.Rerun.
	NoReruns string
	// Superseded has the subjects whose commands must not run, each with the reason.
	Superseded map[string]string
}

// A Verb is the kind of an Action, such as "restore", "remove" or "keep".
type Verb string

// The verbs.
const (
	Nothing Verb = ""
	Restore Verb = "restore"
	Remove  Verb = "remove"
	Run     Verb = "run"
	// Leave is for a directory that has other files.
	Leave Verb = "leave"
	// Keep is for what someone has changed since.
	Keep Verb = "keep"
	// Impossible is for what cannot be undone.
	Impossible Verb = "impossible"
)

// An Action is the step of a Plan that undoes one recorded change, such as restoring /etc/motd.
type Action struct {
	Decision

	// Object is a path, an account or a command.
	Object string
	// Err is the result of the last attempt.
	Err error

	// Record is the change.
	Record *host.UndoRecord

	// later are the other records of an account, or of the objects of a handler.
	later []*host.UndoRecord
	// objects are those of a handler that go back.
	objects []object
	// older are the earlier records of a path.
	older []*host.UndoRecord
	// blocked is the reason why it must not be made, because of another action.
	blocked  string
	finished bool
}

// Stays reports whether something stays that a later attempt could undo.
func (a *Action) Stays() bool { return a.Verb == Keep || a.Partial || a.Err != nil }

// A Plan is the list of actions that undo recorded changes. It can be interrupted at any point: a new Plan for the
// same records does the rest.
type Plan struct {
	Options

	actions []*Action
	draft   *host.Draft
	started []string // units
}

// New plans how to revert records, which are in the order of their changes. It changes nothing. The caller
// must hold the host lock until the plan has run.
func New(ctx context.Context, o Options, records []*host.UndoRecord) *Plan {
	p := &Plan{Options: o, actions: actionsFor(records), started: startedBy(records...)}

	p.simulate(ctx)
	if p.holdDependents() {
		p.simulate(ctx)
	}

	return p
}

// actionsFor returns the actions in their order: newest first, then the deferred ones, and then the commands
// to repeat, oldest first.
func actionsFor(records []*host.UndoRecord) []*Action {
	var immediate, deferred, repeated []*Action

	byGroup := map[string]*Action{}
	byPath := map[string][]*host.UndoRecord{}

	for _, r := range records {
		a := &Action{Record: r, older: byPath[r.Path()]}

		switch {
		case r.Void, r.Done:
		case r.Repeat:
			repeated = append(repeated, a)
		case r.Deferred:
			deferred = append(deferred, a)
		case groupOf(r) == "":
			immediate = append(immediate, a)
			byPath[r.Path()] = append(a.older, r)
		case byGroup[groupOf(r)] == nil:
			immediate = append(immediate, a)
			byGroup[groupOf(r)] = a
		default:
			first := byGroup[groupOf(r)]
			first.later = append(first.later, r)
		}
	}

	slices.Reverse(immediate)
	slices.Reverse(deferred)

	// Each attempt at a change has recorded its command.
	isRepetition := func(a, b *Action) bool { return slices.Equal(a.Record.Command, b.Record.Command) }

	return slices.Concat(immediate, slices.CompactFunc(deferred, isRepetition), slices.CompactFunc(repeated, isRepetition))
}

// groupOf returns the same text for the records that one action reverts together, and "" for the others.
func groupOf(r *host.UndoRecord) string {
	switch {
	case r.Account != nil:
		return r.Account.Kind + " " + r.Account.Name
	case r.IsOfObjects(): // packages may need each other
		return r.Reversal.Handler
	default:
		return ""
	}
}

// simulate decides each action on the files as the earlier ones would leave them.
func (p *Plan) simulate(ctx context.Context) {
	p.draft = host.NewDraft(&p.Tree.View)
	followsProgram := false

	for _, a := range p.actions {
		// A package or a command may bring back the directory of a file.
		if file := a.Record.File; followsProgram && file != nil && !file.Absent {
			p.draft.Mkdir(path.Dir(a.Record.Path()))
		}

		p.decide(ctx, a, p.draft)

		switch {
		case a.isSwapped:
			// An earlier action may take the directory back from the user, and so hide that a swap was possible.
			a.blocked = a.Reason
		case !a.Acts(), a.Err != nil:
		case a.File != nil:
			p.draft.Stage(a.Object, a.File.Want, a.File.WantText)
		case a.Account != nil:
			a.Err = a.Account.Stage(p.draft, a.Account.Want)
		default:
			followsProgram = true
		}

		for _, name := range a.RemovedPackages() {
			if program := access.ProgramOf(p.draft, name); program != "" {
				p.draft.Stage(program, host.Fingerprint{Absent: true}, nil)
			}
		}
	}
}

// holdDependents keeps together what belongs together, and reports whether there is such a thing. The commands
// of a setting stay with its file, a new home with its user, configuration with its package,
// and Keel's records with what they describe.
func (p *Plan) holdDependents() (found bool) {
	if p.Mode == Rollback {
		return false
	}

	for keptAt, kept := range p.actions {
		if !kept.Stays() && kept.Verb != Impossible {
			continue
		}

		for at, a := range p.actions {
			switch cameLater := at < keptAt; {
			case !a.Acts():
			case a.dependsOn(kept):
				a.blocked = kept.Object + " stays"
				found = true
			case cameLater && kept.Record.IsOfObjects() && p.mayProtect(a):
				a.blocked = "a package stays, and would run without this"
				found = true
			}
		}
	}

	return found
}

// mayProtect reports whether an action could take away the configuration of a service, such as its password.
func (p *Plan) mayProtect(a *Action) bool {
	return p.Mode == KeepLater && (p.HasUnits || a.Verb == Restore)
}

func (a *Action) dependsOn(kept *Action) bool {
	r := a.Record

	switch {
	case r.Document != kept.Record.Document:
		return false
	case r.IsOwn():
		return true
	case r.Subject == "" || r.Subject != kept.Record.Subject:
		return false
	case kept.Account != nil:
		return !kept.Partial && !tools.State(kept.Record.Account.Before).Exists()
	default:
		return kept.File != nil && r.Command != nil && !r.Deferred
	}
}

// Actions returns what the plan does or has done, in order, without Keel's own files.
func (p *Plan) Actions() []*Action {
	return slices.DeleteFunc(slices.Clone(p.actions), func(a *Action) bool {
		return a.Err == nil && (a.Verb == Nothing || a.Record.IsOwn())
	})
}

// Draft returns the files as the plan would leave them.
func (p *Plan) Draft() *host.Draft { return p.draft.Clone() }
