package host

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
)

// A Fingerprint summarizes the state of a path: its mode, owner and checksum or link target. An undo compares
// fingerprints to detect later edits.
type Fingerprint struct {
	Absent bool        `json:"absent,omitempty"`
	Mode   fs.FileMode `json:"mode,omitempty"` // as stat reports it, with the type
	UID    int         `json:"uid,omitempty"`
	GID    int         `json:"gid,omitempty"`
	Link   []byte      `json:"link,omitempty"`
	SHA256 string      `json:"sha256,omitempty"`
}

// Equal reports whether two states are the same.
func (f Fingerprint) Equal(other Fingerprint) bool {
	return f.SameMetadata(other) && f.SHA256 == other.SHA256
}

// SameMetadata is like Equal, but ignores the content.
func (f Fingerprint) SameMetadata(other Fingerprint) bool {
	if f.Absent || other.Absent {
		return f.Absent == other.Absent
	}

	if f.Link != nil || other.Link != nil { // the owner and the mode of a symlink have no effect
		return bytes.Equal(f.Link, other.Link)
	}

	return f.Mode == other.Mode && f.UID == other.UID && f.GID == other.GID
}

// Fingerprint converts the saved state of a file to a Fingerprint. The checksum is empty if only
// the file's metadata was saved.
func (s *FileState) Fingerprint() Fingerprint {
	return Fingerprint{Absent: s.Absent, Mode: s.Mode, UID: s.UID, GID: s.GID, Link: s.Link, SHA256: s.SHA256}
}

// OnlyMetadata reports whether the change affected only the attributes of a regular file, and not its content.
func (s *FileState) OnlyMetadata() bool { return !s.Absent && s.Mode.IsRegular() && s.SHA256 == "" }

// Is reports whether f describes the same file state as s. The content is compared only if s has a
// checksum.
func (f Fingerprint) Is(s *FileState) bool {
	return f.SameMetadata(s.Fingerprint()) && (s.SHA256 == "" || s.SHA256 == f.SHA256)
}

// Fingerprint returns the state of a path. It does not follow a symlink in the last component. A file of more than 1
// GiB, or a large file that is mostly holes, is not hashed. SHA256 then holds the file's size and modification time
// instead.
func (v *View) Fingerprint(path string) (f Fingerprint, err error) {
	p, err := v.walk(path, walkOptions{})
	if IsMissing(err) {
		return Fingerprint{Absent: true}, nil
	}
	if err != nil {
		return f, err
	}
	defer p.close()

	if !p.there {
		return Fingerprint{Absent: true}, nil
	}

	f = Fingerprint{Mode: p.info.mode, UID: p.info.UID, GID: p.info.GID}
	if f.Mode.Type() == linkType {
		text, _, err := readLink(p.dir.fd, p.name)
		f.Link = []byte(text)
		return f, err
	}
	if !f.Mode.IsRegular() {
		return f, nil
	}

	file, err := p.open()
	if err != nil {
		return f, err
	}
	defer file.close()

	if file.isOversized() {
		f.SHA256 = file.stamp()
		return f, nil
	}

	f.SHA256, err = file.checksum()
	return f, err
}

// Preserve passes the current state of paths to a recorder. Call it before the paths are changed by something other
// than a Tree from WithUndo, such as a command. The paths may be Keel's own files. List a new directory before its
// files.
func (t *Tree) Preserve(ctx context.Context, to Recorder, last Link, paths ...string) error {
	tree := t.Foreign().WithUndo(ctx, to) // a Tree from Own would record nothing

	for _, path := range paths {
		p, err := tree.walk(path, walkOptions{follow: last == Follow})
		if err == nil {
			err = tree.record(p, change{})
			p.close()
		} else if IsMissing(err) {
			err = tree.record(&dirEntry{path: path}, change{})
		}

		if err != nil {
			return pathError("save", path, err)
		}
	}

	return nil
}

// Seal adds to the log the current state of each file that was just changed, so that an undo can
// detect later edits by others. If a file turns out to be unchanged, its record is marked Void.
// Call Seal as soon as the changes are made.
func (l *UndoLog) Seal(ctx context.Context) error {
	records := slices.SortedFunc(maps.Values(l.unsealed), func(a, b *UndoRecord) int { return a.Number - b.Number })
	clear(l.unsealed)

	var errs []error
	for _, r := range records {
		errs = append(errs, l.seal(ctx, r))
	}

	return errors.Join(errors.Join(errs...), l.append(ctx, unsynced, records...))
}

func (l *UndoLog) seal(ctx context.Context, r *UndoRecord) error {
	now, err := l.tree.Fingerprint(r.Path())
	if err != nil {
		return nil // without After, the path counts as changed by someone else
	}

	r.After = &now
	r.Void = now.Is(r.File)

	if r.Void || now.SHA256 == "" || r.File.OnlyMetadata() || l.resultLimit(r) == 0 {
		return nil
	}

	file, err := l.tree.Open(r.Path())
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read

	r.Result, err = l.store(ctx, file, l.resultLimit(r))

	return err
}

// HasEdit reports whether the current text still contains every line that an edit added. The edit is given as the texts
// before and after it.
func HasEdit(before, after, current string) bool {
	now := surplusLines(terminatedLines(current), nil)

	for line, added := range surplusLines(terminatedLines(after), terminatedLines(before)) {
		if added > 0 && now[line] == 0 {
			return false
		}
	}

	return true
}
