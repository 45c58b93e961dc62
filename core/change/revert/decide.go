package revert

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// maxText limits the files that are merged or previewed, in bytes.
const maxText = 4 << 20

const changedSince = "it has changed since"

// A FileReversal holds the current state of a file and the state that an Action restores. A text is nil if the
// content is large, or stays as it is.
type FileReversal struct {
	Now      host.Fingerprint
	NowText  []byte
	Want     host.Fingerprint
	WantText []byte

	merges bool
	merged []byte // see Options.MergeOwn
}

// decide sets the verb of an action, for the given files.
func (p *Plan) decide(ctx context.Context, a *Action, files *host.Draft) {
	*a = Action{Record: a.Record, later: a.later, older: a.older, blocked: a.blocked}

	switch r := a.Record; {
	case r.File != nil:
		a.Err = p.decideFile(a, files)
	case r.Account != nil:
		p.decideAccount(a, files)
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

func (a *Action) decline(verb Verb, reason string) {
	a.Verb = verb
	a.Reason = reason
}

func (p *Plan) decideFile(a *Action, files *host.Draft) error {
	r := a.Record
	a.Object = r.Path()
	a.File = &FileReversal{Want: r.File.Fingerprint()}

	now, err := files.Fingerprint(a.Object)
	if err != nil {
		return err
	}

	a.File.Now = now

	wasEarlier := func(older *host.UndoRecord) bool { return now.Equal(older.File.Fingerprint()) }
	isRestored := now.Is(r.File) || (!isAsLeft(r, now) && slices.ContainsFunc(a.older, wasEarlier))

	switch {
	case isRestored:
		return nil
	case r.File.Absent && now.Mode.IsDir():
		return decideNewDirectory(a, files)
	case now.Mode.IsDir() && len(a.older) > 0 && a.older[0].File.Absent && hasEntries(files, a.Object):
		return nil // it stays, and so does the owner of its data
	case r.File.OnlyMetadata() && !now.Mode.IsRegular():
		a.decline(Leave, "it is no longer a file")
		return nil
	}

	err = r.Log().CheckBackup(r)
	if errors.Is(err, host.ErrNoCopy) {
		a.decline(Impossible, err.Error())
		return nil
	}
	if err != nil && r.IsOwn() && r.Log().LazyOwn {
		return nil // a power cut has lost the copy
	}
	if err != nil {
		return err
	}

	a.Verb = Restore
	if r.File.Absent {
		a.Verb = Remove
	}

	a.File.readTexts(r, files)

	if !isAsLeft(r, now) {
		p.decideChangedFile(a)
	}

	return nil
}

// isAsLeft reports whether nobody has changed a path since its record.
func isAsLeft(r *host.UndoRecord, now host.Fingerprint) bool {
	switch {
	case r.IsOwn() && (r.After == nil || now.Absent):
		return true
	case r.After == nil:
		return now.Absent && r.File.Mode.IsDir()
	case r.After.SHA256 == "":
		return now.SameMetadata(*r.After)
	default:
		return IsIntact(r.File, *r.After, now)
	}
}

func hasEntries(files *host.Draft, dir string) bool {
	names, err := files.List(dir)

	return len(names) > 0 || err != nil
}

func decideNewDirectory(a *Action, files *host.Draft) error {
	names, err := files.List(a.Object)

	switch {
	case err != nil:
		return err
	case len(names) > 0:
		a.decline(Leave, "it has other files")
	default:
		a.Verb = Remove
	}

	return nil
}

func (f *FileReversal) readTexts(r *host.UndoRecord, files *host.Draft) {
	if r.File.OnlyMetadata() {
		f.Want.SHA256 = f.Now.SHA256
		return
	}

	if f.Now.SHA256 != "" {
		f.NowText, _ = files.Read(r.Path(), maxText) // nil if it is too large
	}

	if r.Backup != nil && r.Backup.Size <= maxText {
		f.WantText, _ = r.Log().TextBefore(r) // it was checked
	}
}

// decideChangedFile deals with a path that is neither as the change found it nor as it left it.
func (p *Plan) decideChangedFile(a *Action) {
	r := a.Record

	reversal, err := p.revertEdit(a)
	hasParts := r.Reversal != nil && len(r.Reversal.Objects) > 0

	switch {
	case err != nil:
		p.decideConflict(a, err.Error())
	case reversal.Condition == Reverted:
		a.Verb = Nothing
	case reversal.Condition == Intact:
		a.merge(reversal.Text)
	case p.Mode == Rollback, p.Mode == Overwrite && hasParts:
		a.merge(reversal.Forced)
		a.Overwrites = hasParts
	case !bytes.Equal(reversal.Text, a.File.NowText):
		a.merge(reversal.Text)
		a.Partial = true
		a.Reason = "some of Keel's values have changed since"
	default:
		p.decideConflict(a, changedSince)
	}
}

// decideConflict deals with a path that can only stay, or return as a whole.
func (p *Plan) decideConflict(a *Action, reason string) {
	r := a.Record

	if p.Mode == KeepLater || (p.Mode == Overwrite && r.IsOwn()) {
		a.decline(Keep, reason)
		return
	}

	a.Overwrites = !r.IsOwn() && (p.Mode == Overwrite || !r.File.OnlyMetadata())
}

// revertEdit fails unless Keel's part of a file can be told from the rest.
func (p *Plan) revertEdit(a *Action) (EditReversal, error) {
	r := a.Record
	f := a.File

	written, err := r.Log().TextAfter(r)
	hasTexts := err == nil && written != nil && f.NowText != nil && (f.WantText != nil || r.File.Absent)

	if !r.File.Shared || !hasTexts || f.Now.Link != nil || bytes.ContainsRune(f.NowText, 0) {
		return EditReversal{}, errors.New(changedSince)
	}

	edit := Edit{Path: a.Object, Before: f.WantText, After: written}

	if r.Reversal != nil && len(r.Reversal.Objects) > 0 {
		edit.Parts = r.Reversal.Objects

		edit.Editor, err = handlerOf[handler.Editor](p, r)
		if err != nil {
			return EditReversal{}, err
		}
	}

	return edit.Revert(f.NowText)
}

// merge makes the action write a text that has the later changes of others.
func (a *Action) merge(text []byte) {
	a.Verb = Restore
	a.Reason = "the lines that have changed since stay"

	a.File.merges = true
	a.File.Want = a.File.Now
	a.File.WantText = append([]byte{}, text...) // nil would mean that the content stays
}

func (p *Plan) decideAccount(a *Action, files *host.Draft) {
	changes := []*host.AccountState{a.Record.Account}
	for _, r := range a.later {
		changes = append(changes, r.Account)
	}

	reversal, err := tools.Reverse(files, tools.Combine(changes))
	a.Account = &reversal
	a.Object = reversal.String()

	if err != nil {
		a.decline(Keep, err.Error())
		return
	}

	isChanged := len(reversal.Overwrites) > 0
	keepsLater := isChanged && p.Mode == KeepLater

	if keepsLater {
		reversal.KeepLater()
		a.Reason = changedSince + " (" + strings.Join(reversal.Overwrites, ", ") + ")"
	}

	switch {
	case len(reversal.Commands()) == 0 && keepsLater:
		a.Verb = Keep
	case len(reversal.Commands()) == 0:
	case reversal.Want.Exists():
		a.Verb = Restore
		a.Partial = keepsLater
	case p.Mode == KeepLater && !hasReservedHome(reversal, files):
		a.Verb = Remove
		a.Reason = "only if it owns no other files"
		a.mustOwnNothing = true
	default:
		a.Verb = Remove
	}

	a.Overwrites = isChanged && !keepsLater
}

// hasReservedHome reports whether a home stays in /home, whose UID the user handler gives to nobody else.
func hasReservedHome(r tools.Reversal, files *host.Draft) bool {
	const firstPerson = 1000

	home, err := files.Stat("/home/" + r.Name)

	return err == nil && home.UID >= firstPerson && strconv.Itoa(home.UID) == r.Now.UID()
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
	if !sensitive && !r.Secret && (len(text) <= maxLength || r.Subject == "") {
		return text
	}

	if r.Repeat {
		return cmp.Or(r.Subject, "a command") + " again"
	}

	return "the undo of " + cmp.Or(r.Subject, "a command")
}
