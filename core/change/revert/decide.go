package revert

import (
	"cmp"
	"context"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

const changedSince = "it has changed since"

// A Change is what Keel has done to one path or account. The history has one for each write, and the inventory one for all
// writes together.
type Change struct {
	// Record has the states in which Keel found and left it. Older are its earlier records, oldest first.
	Record *host.UndoRecord
	Older  []*host.UndoRecord
	// Editor is the handler of the parts that Record names, or nil if this build lacks it.
	Editor handler.Editor
	// Obsolete, unless it is empty, says why the content that Keel found must not return.
	Obsolete string

	// Edit is set instead of all other fields if only the texts or the parts of a shared file are known.
	Edit *Edit
}

// A Decision says how an object goes back.
type Decision struct {
	Verb Verb
	// Reason explains the verb, if that is needed.
	Reason string
	// Overwrites is set if a later change is lost, and Partial if a part stays because of one.
	Overwrites bool
	Partial    bool
	// Only names what Reason is about, if that is not the whole object.
	Only []string

	// Condition and File are set for a path.
	Condition Condition
	File      *FileReversal
	// Account is set for a user or a group. See also SearchFiles.
	Account *tools.Reversal

	mustOwnNothing bool
	isSwapped      bool // see host.ErrSwapped
}

// Acts reports whether the decision changes the host.
func (d *Decision) Acts() bool { return d.Verb == Restore || d.Verb == Remove || d.Verb == Run }

func (d *Decision) decline(verb Verb, reason string) {
	d.Verb = verb
	d.Reason = reason
}

// Decide says how a file, a symlink, a directory, a part of a file or an account goes back, for an undo, a rollback
// and pruning. It changes nothing.
func Decide(mode Mode, files *host.Draft, c Change) (Decision, error) {
	d := decider{Change: c, mode: mode, files: files}

	if c.Record != nil && c.Record.Account != nil {
		err := d.decideAccount()
		return d.Decision, err
	}

	d.File = new(FileReversal)

	decide := d.decidePath
	if c.Edit != nil {
		decide = d.decideShared
	}

	if err := decide(); err != nil {
		return d.Decision, err
	}

	if mode == Prune && d.Acts() && d.grantsAccess() {
		d.decline(Keep, handler.WouldGrant)
	}

	if err := d.checkOrigin(); err != nil {
		d.decline(Keep, err.Error())
		d.Overwrites = false
		d.isSwapped = true
	}

	if err := d.checkFstab(); err != nil {
		d.decline(Keep, err.Error())
		d.Overwrites = false
	}

	return d.Decision, nil
}

// A decider is one call of Decide.
type decider struct {
	Change
	Decision

	mode  Mode
	files *host.Draft
}

// decide sets the verb of an action, for the given files.
func (p *Plan) decide(ctx context.Context, a *Action, files *host.Draft) {
	*a = Action{Record: a.Record, later: a.later, older: a.older, blocked: a.blocked}

	switch r := a.Record; {
	case r.File != nil:
		change := Change{Record: r, Older: a.older}
		if r.Reversal != nil && len(r.Reversal.Objects) > 0 {
			change.Editor, _ = handlerOf[handler.Editor](p, r) // Decide reports that, if it needs the handler
		}

		a.Object = r.Path()
		a.Decision, a.Err = Decide(p.Mode, files, change)
	case r.Account != nil:
		changes := []*host.AccountState{r.Account}
		for _, later := range a.later {
			changes = append(changes, later.Account)
		}

		a.Object = tools.AccountOf(r.Account).String()
		a.Decision, a.Err = Decide(p.Mode, files, Change{Record: &host.UndoRecord{Account: tools.Combine(changes)}})
	case r.InSnapshot && p.Mode == Rollback:
		// The snapshot reverts it, unless a boot has.
	case r.IsOfObjects():
		a.Err = p.decideObjects(ctx, a)
	case r.Irreversible != "":
		a.Verb = Impossible
		a.Object = r.Irreversible
	default:
		p.decideCommand(a)
	}

	destroys := (a.Verb == Remove || a.Verb == Run) && !a.Record.IsOfObjects() // which are asked about one by one
	if destroys && p.Needed != nil && p.Mode == KeepLater {
		a.blocked = cmp.Or(a.blocked, p.Needed(a.Record))
	}

	if a.blocked != "" && (a.Acts() || a.Verb == Leave) {
		a.decline(Keep, a.blocked)
	}

	if a.Verb == Keep && a.Record.IsOwn() {
		p.decideOwnFile(a)
	}
}

// decideOwnFile lets Keel's records cover both what stays and what returns.
func (p *Plan) decideOwnFile(a *Action) {
	f := a.File

	if !f.Now.Absent && f.WantText != nil && p.MergeOwn != nil {
		f.merged = p.MergeOwn(a.Object, f.WantText, f.NowText)
	}

	if f.Now.Absent || f.merged != nil {
		a.Verb = Restore
	}
}

func (p *Plan) decideCommand(a *Action) {
	r := a.Record
	a.Verb = Run
	a.Object = DescribeCommand(r, p.Sensitive)

	// In a chroot, any other could change the name, the kernel or the firewall of this machine.
	argv := r.Command
	onlyChangesLinks := len(argv) > 1 && argv[0] == "systemctl" && (argv[1] == "enable" || argv[1] == "disable")

	switch {
	case p.Offline && !onlyChangesLinks:
		a.decline(Impossible, "the root is not the live system")
	case r.Rerun && p.NoReruns != "":
		a.Object = r.Subject
		a.decline(Impossible, p.NoReruns)
	case p.Superseded[r.Subject] != "" && p.Mode == KeepLater && !r.Rerun:
		a.decline(Keep, p.Superseded[r.Subject])
	}
}

// DescribeCommand returns the command of a record, or what it is for if it may be secret or is a long script.
func DescribeCommand(r *host.UndoRecord, sensitive bool) string {
	const maxLength = 100

	text := command.Cmd{Argv: r.Command}.String()
	for _, unit := range startedBy(r) {
		text = "systemctl stop -- " + unit // without the script around it
	}

	if !sensitive && !r.Secret && (len(text) <= maxLength || r.Subject == "") {
		return text
	}

	if r.Repeat {
		return cmp.Or(r.Subject, "a command") + " again"
	}

	return "the undo of " + cmp.Or(r.Subject, "a command")
}
