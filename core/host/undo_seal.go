package host

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"

	"github.com/tlspu/keel/core/statefile/codec"
)

// A Fingerprint identifies the state in which a change left a path.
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

// SameMetadata is Equal without the content.
func (f Fingerprint) SameMetadata(other Fingerprint) bool {
	if f.Absent || other.Absent {
		return f.Absent == other.Absent
	}

	return f.Mode == other.Mode && f.UID == other.UID && f.GID == other.GID && bytes.Equal(f.Link, other.Link)
}

// Is reports whether f is the recorded state.
func (f Fingerprint) Is(s *FileState) bool {
	recorded := Fingerprint{Absent: s.Absent, Mode: s.Mode, UID: s.UID, GID: s.GID, Link: s.Link}
	return f.SameMetadata(recorded) && (s.SHA256 == "" || s.SHA256 == f.SHA256)
}

// Fingerprint returns the state of a path. It does not follow a symlink at its end. For a file of more
// than 1 GiB, or a large one that is mostly holes, SHA256 has the size and the time of the last write.
func (v *View) Fingerprint(path string) (f Fingerprint, err error) {
	p, err := v.CrossingOwners("/").walk(path, walkOptions{})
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

// Save records the state of paths that are about to be changed in another way than through
// WithUndo, such as by a command. List a new directory before its files. Call Seal afterwards.
func (l *UndoLog) Save(ctx context.Context, paths ...string) error {
	return l.save(ctx, walkOptions{follow: true}, paths)
}

// SaveEntries is like Save, but records a symlink and not its target. It does nothing if l is nil.
func (l *UndoLog) SaveEntries(ctx context.Context, paths ...string) error {
	if l == nil {
		return nil
	}

	return l.save(ctx, walkOptions{}, paths)
}

func (l *UndoLog) save(ctx context.Context, options walkOptions, paths []string) error {
	tree := l.tree.WithUndo(ctx, l)
	tree.own = false // or nothing would be recorded

	for _, path := range paths {
		p, err := tree.CrossingOwners("/").walk(path, options)
		if err == nil {
			err = tree.record(p, change{})
			p.close()
		} else if IsMissing(err) {
			err = l.Add(ctx, &UndoRecord{File: &FileState{Path: []byte(path), Absent: true}})
		}

		if err != nil {
			return pathError("save", path, err)
		}
	}

	return nil
}

// Seal stores the current state of the paths that were recorded since the last call, which lets
// Since detect later changes. With shared, a rollback keeps other programs' lines in the text
// files among them.
func (l *UndoLog) Seal(ctx context.Context, shared bool) error {
	records, err := l.Records()
	if err != nil {
		return err
	}

	for _, r := range records {
		_, err := l.tree.Lstat(l.path(r.number, ".after"))
		if sealed := err == nil; sealed || r.File == nil || r.Done {
			continue
		}

		if err := l.seal(ctx, r, shared); err != nil {
			return fmt.Errorf("save undo record: %w", err)
		}
	}

	return nil
}

func (l *UndoLog) seal(ctx context.Context, r *UndoRecord, shared bool) error {
	path := string(r.File.Path)

	now, err := l.tree.Fingerprint(path)
	if err != nil {
		return err
	}
	if now.Is(r.File) {
		return l.MarkDone(r)
	}

	data, err := codec.Encode(UndoVersion, now)
	if err != nil {
		return err
	}

	attachments := map[string]io.Reader{".after": bytes.NewReader(data)}

	hasBackup := r.File.Absent || r.File.SHA256 != ""
	if shared && hasBackup && now.SHA256 != "" {
		content, err := l.tree.Read(path, maxUndoRecord)
		if err != nil {
			return err
		}

		if bytes.IndexByte(content, 0) < 0 {
			r.File.Shared = true
			attachments[".new"] = bytes.NewReader(content)
		}
	}

	return l.write(ctx, r, attachments)
}

// A Divergence describes what has happened to a path since a recorded change.
type Divergence int

// The kinds of Divergence.
const (
	// Untouched paths are as the change left them, or as they were before it.
	Untouched Divergence = iota
	// Mergeable files have later edits in other lines, which Restore keeps.
	Mergeable
	// Conflicting paths have later changes that Restore would destroy, or were never sealed.
	Conflicting
)

// Since compares the path of a file record with the state that Seal stored.
func (l *UndoLog) Since(r *UndoRecord) (Divergence, error) {
	path := string(r.File.Path)

	now, err := l.tree.Fingerprint(path)
	if err != nil {
		return Conflicting, pathError("read", path, err)
	}

	isNewDirectory := r.File.Absent && now.Mode.IsDir() // Restore removes it only if it is empty
	if now.Is(r.File) || isNewDirectory {
		return Untouched, nil
	}

	name := l.path(r.number, ".after")

	data, err := l.tree.Read(name, maxUndoRecord)
	if IsMissing(err) {
		return Conflicting, nil
	}
	if err != nil {
		return Conflicting, err
	}

	var after Fingerprint
	if err := codec.Decode("undo record "+name, data, UndoVersion, false, &after); err != nil {
		return Conflicting, err
	}

	switch {
	case now.Equal(after):
		return Untouched, nil
	case r.File.Shared && now.SameMetadata(after):
		return l.compareLines(r)
	}

	return Conflicting, nil
}

// compareLines returns Mergeable if a shared file still has every line that the change added.
func (l *UndoLog) compareLines(r *UndoRecord) (Divergence, error) {
	var versions []string

	for _, name := range []string{l.path(r.number, ".old"), l.path(r.number, ".new"), string(r.File.Path)} {
		text, err := l.tree.Read(name, maxUndoRecord)
		if err != nil && !IsMissing(err) { // a new file has no backup
			return Conflicting, err
		}

		versions = append(versions, string(text))
	}

	if !HasEdit(versions[0], versions[1], versions[2]) {
		return Conflicting, nil
	}

	return Mergeable, nil
}

// HasEdit reports whether current has every line that the edit from before to after has added.
func HasEdit(before, after, current string) bool {
	now := surplusLines(terminatedLines(current), nil)

	for line, added := range surplusLines(terminatedLines(after), terminatedLines(before)) {
		if added > 0 && now[line] == 0 {
			return false
		}
	}

	return true
}
