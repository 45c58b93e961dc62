package revert

import (
	"cmp"
	"context"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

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
