package revert

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// maxText limits the files that are merged or previewed, and MaxShared those of which only an Edit is known, in bytes.
const (
	maxText   = 4 << 20
	MaxShared = 64 << 20
)

// checkOrigin returns an error if the decision would act on another file than Keel changed. The write checks that again
// on the open file. Checking here too lets a dry run show the refusal, and lets pruning go on with other objects.
func (d *decider) checkOrigin() error {
	switch {
	case !d.Acts():
		return nil
	case d.Edit != nil:
		return d.files.CheckEdit(d.Edit.Path, d.Edit.Origin)
	case d.File.merges:
		return d.files.CheckEdit(d.Record.Path(), d.Record.File.Origin)
	default:
		return d.files.CheckRestore(d.Record.File)
	}
}

// checkFstab returns an error if the decision would bring back an entry of fstab whose paths a user can redirect.
// Refusing the mount command is not enough, because the next boot mounts the entry without Keel.
func (d *decider) checkFstab() error {
	if !d.Acts() || d.File.WantText == nil {
		return nil
	}

	var name string
	if d.Edit != nil {
		name = d.Edit.Path
	} else {
		name = d.Record.Path()
	}

	if d.files.Resolve(name, host.Follow) != d.files.Resolve(host.FstabPath, host.Follow) {
		return nil
	}

	return d.files.View().CheckFstab(string(d.File.NowText), string(d.File.WantText))
}

// Compare returns the condition of the path of Record, which is in the state now.
func (c Change) Compare(now host.Fingerprint) Condition {
	wasEarlier := func(older *host.UndoRecord) bool { return now.Equal(older.File.Fingerprint()) }

	switch {
	case now.Is(c.Record.File):
		return Reverted
	case isAsLeft(c.Record, now):
		return Intact
	case slices.ContainsFunc(c.Older, wasEarlier):
		return Reverted
	default:
		return Modified
	}
}

func (d *decider) decidePath() error {
	r := d.Record

	now, err := d.files.Fingerprint(r.Path())
	if err != nil {
		return err
	}

	d.File.Now = now
	d.File.Want = r.File.Fingerprint()
	d.Condition = d.Compare(now)

	switch {
	case d.Condition == Reverted:
	case d.Condition == Modified && d.mode == Prune:
		d.decline(Keep, changedSince)
	case r.File.Absent && now.Mode.IsDir():
		return d.decideNewDirectory()
	case now.Mode.IsDir() && len(d.Older) > 0 && d.Older[0].File.Absent && hasEntries(d.files, r.Path()):
		// It stays, and so does the owner of its data.
	case r.File.OnlyMetadata() && !now.Mode.IsRegular():
		d.decline(Leave, "it is no longer a file")
	case d.Obsolete != "":
		d.decline(Keep, d.Obsolete)
	case now.Absent && !r.File.Mode.IsDir() && lacksDirectory(d.files, r.Path()):
		return d.decideWithoutDirectory()
	default:
		return d.decideContent()
	}

	return nil
}

func (d *decider) decideNewDirectory() error {
	names, err := d.files.List(d.Record.Path())

	switch {
	case err != nil:
		return err
	case len(names) > 0:
		d.decline(Leave, "it has other files")
	default:
		d.Verb = Remove
	}

	return nil
}

// decideWithoutDirectory deals with a file whose directory someone has removed. Keel knows neither the owner nor the
// mode that protected the file.
func (d *decider) decideWithoutDirectory() error {
	switch {
	case d.Record.IsOwn():
		// One file of a forgotten object would refer to the others.
	case d.mode == Prune, d.mode == KeepLater && d.Condition == Modified:
		d.Condition = Modified
		d.decline(Keep, changedSince)
	default:
		return fmt.Errorf("%s no longer exists: create that directory, and try again", path.Dir(d.Record.Path()))
	}

	return nil
}

func (d *decider) decideContent() error {
	r := d.Record

	switch err := r.Log().CheckBackup(r); {
	case errors.Is(err, host.ErrNoCopy):
		d.decline(Impossible, err.Error())
		return nil
	case err != nil && r.IsOwn() && r.Log().LazyOwn:
		return nil // a power cut has lost the copy
	case err != nil:
		return err
	}

	d.Verb = Restore
	if r.File.Absent {
		d.Verb = Remove
	}

	d.File.readTexts(r, d.files)

	if d.Condition == Intact {
		return nil
	}

	if edit, err := d.recordedEdit(); err != nil {
		d.decideConflict(err.Error())
	} else {
		d.decideEdit(edit)
	}

	return nil
}

// recordedEdit fails unless Keel's part of a file can be told from the rest.
func (d *decider) recordedEdit() (Edit, error) {
	r := d.Record
	f := d.File

	written, err := r.Log().TextAfter(r)
	hasTexts := err == nil && written != nil && f.NowText != nil && (f.WantText != nil || r.File.Absent)

	if !r.File.Shared || !hasTexts || f.Now.Link != nil || bytes.ContainsRune(f.NowText, 0) {
		return Edit{}, errors.New(changedSince)
	}

	edit := Edit{Path: r.Path(), Before: f.WantText, After: written, Editor: d.Editor}

	switch {
	case r.Reversal == nil || len(r.Reversal.Objects) == 0:
		return edit, nil
	case d.Editor == nil:
		return edit, errNoHandler(r)
	default:
		return edit.withParts(r.Reversal.Objects)
	}
}

func (d *decider) decideShared() (err error) {
	d.File.NowText, err = d.files.Read(d.Edit.Path, MaxShared)

	switch {
	case err != nil && !host.IsMissing(err):
		return err
	case err != nil, len(d.File.NowText) == 0 && len(d.Edit.After) > 0:
		// The lines are gone with their file.
	default:
		d.decideEdit(*d.Edit)
	}

	return nil
}

// decideEdit deals with Keel's part of a file in which others may have changed something.
func (d *decider) decideEdit(edit Edit) {
	reversal, err := edit.Revert(d.File.NowText)
	hasParts := edit.Editor != nil
	d.Condition = reversal.Condition

	switch {
	case err != nil:
		d.decideConflict(err.Error())
	case d.mode == Prune && bytes.Equal(reversal.Forced, d.File.NowText): // nothing of Keel's is left
		d.Condition = Reverted
	case d.Condition == Reverted:
		d.Verb = Nothing
	case d.Condition == Intact:
		d.merge(reversal.Text)
	case d.mode == Rollback, d.mode == Overwrite && hasParts:
		d.merge(reversal.Forced)
		d.Overwrites = hasParts
	case !bytes.Equal(reversal.Text, d.File.NowText):
		d.merge(reversal.Text)
		d.Partial = true
		d.Reason = "some of Keel's values have changed since"
	default:
		d.decideConflict(changedSince)
	}
}

// decideConflict deals with a path that can only stay, or return as a whole.
func (d *decider) decideConflict(reason string) {
	r := d.Record
	d.Condition = Modified

	if d.mode.keepsLater() || (d.mode == Overwrite && r.IsOwn()) {
		d.decline(Keep, reason)
		return
	}

	d.Overwrites = !r.IsOwn() && (d.mode == Overwrite || !r.File.OnlyMetadata())
}

// merge decides on a text that has the later changes of others.
func (d *decider) merge(text []byte) {
	d.Verb = Restore
	d.Reason = "the lines that have changed since stay"

	d.File.merges = true
	d.File.Want = d.File.Now
	d.File.WantText = append([]byte{}, text...) // nil would mean that the content stays
}

// grantsAccess reports whether the decision would let someone in.
func (d *decider) grantsAccess() bool {
	f := d.File

	switch r := d.Record; {
	case r == nil && d.Edit.onlyAdds(): // a line that loses a word is no new line
		return accounts.Grants(d.Edit.Path, string(f.NowText)+"\n"+string(f.WantText), string(f.WantText))
	case r == nil:
		return accounts.Grants(d.Edit.Path, string(f.NowText), string(f.WantText))
	case !f.Want.Absent && f.Want.Link == nil && r.File.SHA256 == "": // only attributes return
		return false
	case f.HasTexts(), r.File.Absent:
		return accounts.Grants(r.Path(), string(f.NowText), string(f.WantText))
	default:
		return accounts.IsAccessFile(r.Path())
	}
}

// A FileReversal holds the current state of a file and the state that a Decision restores. A text is nil if the
// content is large, or stays as it is.
type FileReversal struct {
	Now      host.Fingerprint
	NowText  []byte
	Want     host.Fingerprint
	WantText []byte

	merges bool
	merged []byte // see Options.MergeOwn
}

// HasTexts reports whether the two texts show all of the change. That of a missing file is empty.
func (f *FileReversal) HasTexts() bool {
	return (f.NowText != nil || f.Now.SHA256 == "") && (f.WantText != nil || f.Want.Absent)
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
		return isIntact(r.File, *r.After, now)
	}
}

func hasEntries(files *host.Draft, dir string) bool {
	names, err := files.List(dir)

	return len(names) > 0 || err != nil
}

func lacksDirectory(files *host.Draft, file string) bool {
	_, err := files.Stat(path.Dir(file))

	return host.IsMissing(err)
}
