package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/statefile/codec"
)

// An UndoLog records how to revert changes to a host. Each record is synced before its change
// is made, so the log is complete whenever the process or the machine stops.
//
// The log is a private directory with these files for record N:
//
//	N.json   the UndoRecord; renamed to N.done once it is reverted
//	N.old    the previous content of a regular file
//	N.new    the content that replaced it, if the file is shared with other programs
//	N.input  the input of a command
//	N.after  the Fingerprint of the path after the change, if Seal was called
//
// The caller must hold the host lock.
type UndoLog struct {
	tree *Tree
	dir  string
	last int // the highest record number; 0 until the directory has been read
}

// An UndoRecord describes one change. Exactly one of File, Command and Irreversible is set.
type UndoRecord struct {
	File *FileState `json:"file,omitempty"`
	// Command reverts a change to the running system. It may run more than once.
	Command []string `json:"command,omitempty"`
	// Deferred commands run after all other records are reverted, on a booted system.
	Deferred bool `json:"deferred,omitempty"`
	// Repeat marks a Deferred command that runs once more, so that it reads the restored files.
	// Such commands run last, in their original order.
	Repeat bool `json:"repeat,omitempty"`
	// Irreversible names a change that cannot be reverted.
	Irreversible string `json:"irreversible,omitempty"`

	// Done is set by Records for a record that is already reverted.
	Done   bool `json:"-"`
	number int
}

// FileState is the state of a path before a change.
type FileState struct {
	Path   []byte            `json:"path"` // without symlinks in its parents; not always UTF-8
	Absent bool              `json:"absent,omitempty"`
	Mode   fs.FileMode       `json:"mode,omitempty"` // as stat reports it, with the type
	UID    int               `json:"uid,omitempty"`
	GID    int               `json:"gid,omitempty"`
	Xattrs map[string][]byte `json:"xattrs,omitempty"` // including ACLs and labels
	Link   []byte            `json:"link,omitempty"`
	SHA256 string            `json:"sha256,omitempty"` // of N.old; empty if the content did not change
	Shared bool              `json:"shared,omitempty"`
}

// UndoVersion is the format version of an UndoRecord. See package statefile.
const UndoVersion = 1

// maxUndoRecord limits a record, and a shared file, in bytes.
const maxUndoRecord = 64 << 20

// UndoLog returns the log in dir, which is created with the first record.
func (t *Tree) UndoLog(dir string) *UndoLog { return &UndoLog{tree: t.Own(), dir: dir} }

// A Recorder is told about each change to a host before it is made. After an error, it is not made.
type Recorder interface {
	Record(ctx context.Context, c Change) error
}

// A Change is an UndoRecord with its attachments. The readers are valid only during Record.
type Change struct {
	UndoRecord
	// Old is the content that a regular file loses, and Size its length in bytes.
	Old  io.ReadSeeker
	Size int64
	// New is the next content of a shared file.
	New io.ReadSeeker
	// Input is data for Command that must not be an argument. The command gets the path of a
	// private file with it as its last argument.
	Input io.ReadSeeker
	// Removal is set if nothing takes the place of File.
	Removal bool
	// Uncopied is the path of a file that is too large to copy. The change is then Irreversible.
	Uncopied string
}

// attachments returns the readers of c, rewound, by the suffix of their files.
func (c Change) attachments() (map[string]io.Reader, error) {
	readers := map[string]io.Reader{}

	for suffix, r := range map[string]io.ReadSeeker{".old": c.Old, ".new": c.New, ".input": c.Input} {
		if r == nil {
			continue
		}
		if _, err := r.Seek(0, io.SeekStart); err != nil {
			return nil, err
		}

		readers[suffix] = r
	}

	return readers, nil
}

// Texts returns the content of a shared file before and after the change.
func (c Change) Texts() (before, after []byte, err error) {
	readers, err := c.attachments()
	if err == nil && c.Old != nil {
		before, err = io.ReadAll(readers[".old"])
	}
	if err == nil {
		after, err = io.ReadAll(readers[".new"])
	}

	return before, after, err
}

// Recorders is a Recorder that tells each of its members.
type Recorders []Recorder

// Record implements Recorder.
func (all Recorders) Record(ctx context.Context, c Change) error {
	for _, r := range all {
		if err := r.Record(ctx, c); err != nil {
			return err
		}
	}

	return nil
}

// WithUndo returns the same Tree, which records all changes except those to Keel's own files.
// ctx bounds the writing of records, so use the result for one operation only.
func (t *Tree) WithUndo(ctx context.Context, recorders ...Recorder) *Tree {
	if len(recorders) == 0 {
		return t
	}

	with := *t
	with.undo = func(c Change) error { return Recorders(recorders).Record(ctx, c) }

	return &with
}

func (l *UndoLog) path(number int, suffix string) string {
	return fmt.Sprintf("%s/%08d%s", l.dir, number, suffix)
}

// Add appends a record. It does nothing if l is nil.
func (l *UndoLog) Add(ctx context.Context, r *UndoRecord) error {
	return l.add(ctx, r, nil)
}

// Record implements Recorder. It does nothing if l is nil.
func (l *UndoLog) Record(ctx context.Context, c Change) error {
	attachments, err := c.attachments()
	if err != nil {
		return fmt.Errorf("save undo record: %w", err)
	}

	return l.add(ctx, &c.UndoRecord, attachments)
}

// add writes the attachments by suffix, and then the record.
func (l *UndoLog) add(ctx context.Context, r *UndoRecord, attachments map[string]io.Reader) error {
	if l == nil {
		return nil
	}

	if l.last == 0 {
		records, err := l.Records()
		if err != nil {
			return err
		}

		l.last = len(records)
	}

	r.number = l.last + 1
	if attachments[".input"] != nil {
		r.Command = append(slices.Clip(r.Command), l.path(r.number, ".input"))
	}

	if err := l.write(ctx, r, attachments); err != nil {
		return fmt.Errorf("save undo record: %w", err)
	}

	l.last++
	return nil
}

// write stores the files of a numbered record. The record itself comes last.
func (l *UndoLog) write(ctx context.Context, r *UndoRecord, attachments map[string]io.Reader) error {
	data, err := codec.Encode(UndoVersion, r)
	if err != nil {
		return err
	}

	attr := Attr{Private: true, Parents: 0o700}
	for suffix, content := range attachments {
		if _, err := l.tree.Put(ctx, l.path(r.number, suffix), content, attr); err != nil {
			return err
		}
	}

	_, err = l.tree.Put(ctx, l.path(r.number, ".json"), bytes.NewReader(data), attr)
	return err
}

// Records returns the readable records, oldest first, and an error for all others. That error
// wraps a *codec.NewerError if a later release wrote one of them; the log must then be left alone.
func (l *UndoLog) Records() (records []*UndoRecord, err error) {
	names, err := l.tree.List(l.dir)
	if IsMissing(err) {
		return nil, nil
	}

	errs := []error{err}
	last := 0
	for _, name := range names {
		stem, suffix, _ := strings.Cut(name, ".")
		number, err := strconv.Atoi(stem)
		if err != nil || (suffix != "json" && suffix != "done") {
			continue
		}
		if number != last+1 {
			errs = append(errs, fmt.Errorf("undo record %s is missing", l.path(last+1, ".json")))
		}

		last = number
		r := &UndoRecord{number: number, Done: suffix == "done"}

		if err := l.read(l.dir+"/"+name, r); err != nil {
			errs = append(errs, err)
			continue
		}

		records = append(records, r)
	}

	return records, errors.Join(errs...)
}

func (l *UndoLog) read(path string, r *UndoRecord) error {
	data, err := l.tree.Read(path, maxUndoRecord)
	if err != nil {
		return err
	}

	name := "undo record " + path
	if err := codec.Decode(name, data, UndoVersion, false, r); err != nil {
		return err
	}

	if r.File == nil && len(r.Command) == 0 && r.Irreversible == "" {
		return &codec.CorruptError{Name: name, Reason: "it describes no change"}
	}

	return nil
}

// MarkDone records that r is reverted, or that its change never happened. It does nothing if
// l is nil.
func (l *UndoLog) MarkDone(r *UndoRecord) error {
	if l == nil {
		return nil
	}

	r.Done = true
	return l.tree.Rename(l.path(r.number, ".json"), l.path(r.number, ".done"))
}

// Files returns the paths of all files of the log, and then that of its directory.
func (l *UndoLog) Files() (paths []string, err error) {
	names, err := l.tree.List(l.dir)
	if IsMissing(err) {
		return nil, nil
	}

	for _, name := range names {
		paths = append(paths, l.dir+"/"+name)
	}

	return append(paths, l.dir), err
}

// Original returns the content that a file has lost, or nil if it is larger than max bytes.
func (l *UndoLog) Original(r *UndoRecord, max int64) ([]byte, error) {
	_, content, err := l.tree.Load(l.path(r.number, ".old"), false, max)
	return content, err
}

// Clear removes the log.
func (l *UndoLog) Clear() error {
	l.last = 0
	return l.tree.RemoveFlat(l.dir)
}

// A change is what is about to happen to a directory entry.
type change struct {
	metadataOnly bool
	removal      bool
	edited       io.ReadSeeker // the new content of a shared file
}

// record saves the state of an entry before it is changed.
func (t *Tree) record(p *dirEntry, c change) error {
	if t.undo == nil || t.own {
		return nil
	}

	state := &FileState{
		Path:   []byte(p.path),
		Absent: !p.there,
		Mode:   p.info.mode,
		UID:    p.info.UID,
		GID:    p.info.GID,
		Shared: c.edited != nil,
	}

	recorded := Change{UndoRecord: UndoRecord{File: state}, New: c.edited, Removal: c.removal}

	switch {
	case state.Absent: // there is nothing more to save
	case state.Mode.Type() == linkType:
		text, _, err := readLink(p.dir.fd, p.name)
		if err != nil {
			return err
		}

		state.Link = []byte(text)
	default:
		f, err := p.openEither()
		if err != nil {
			return fmt.Errorf("save undo record: %w", err)
		}
		defer f.close()

		if err := recorded.attach(f, c.metadataOnly); err != nil {
			return fmt.Errorf("save undo record: %w", err)
		}
	}

	return t.undo(recorded)
}

// attach adds the attributes and the content of an open file or directory to its record.
func (c *Change) attach(f *file, metadataOnly bool) (err error) {
	state := c.File

	state.Xattrs, err = readXattrs(f.fd)

	// Privileges may return only with the content that had them.
	needsContent := state.Mode.IsRegular() && (!metadataOnly || state.isPrivileged())
	if err != nil || !needsContent {
		return err
	}

	if f.isOversized() {
		*c = Change{Uncopied: string(state.Path)}
		c.Irreversible = c.Uncopied + ", which is too large to copy"

		return nil
	}

	c.Old = f.asOpened()
	c.Size = f.info.Size()
	state.SHA256, err = f.checksum()

	return err
}

// isPrivileged reports whether a program runs with more rights than its caller has.
func (s *FileState) isPrivileged() bool {
	return s.Mode&(fs.ModeSetuid|fs.ModeSetgid) != 0 || s.Xattrs["security.capability"] != nil
}

// recordMetadata saves the owner and mode of path.
func (t *Tree) recordMetadata(path string, last Link) error {
	if t.undo == nil {
		return nil
	}

	p, err := t.walk(path, walkOptions{follow: last == Follow})
	if err != nil {
		return err
	}
	defer p.close()

	return t.record(p, change{metadataOnly: true})
}

// openEither opens a regular file or a directory.
func (p *dirEntry) openEither() (*file, error) {
	if p.there && p.info.IsDir() {
		return p.openDirectory()
	}
	return p.open()
}
