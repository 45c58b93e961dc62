package history

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strconv"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/statefile"
)

// Dir is the directory of the history, below the host's root.
const Dir = "/var/lib/keel/history"

// MaxBackup is the size limit, in bytes, for a file's copy in the history. Larger files are not copied.
const MaxBackup = 64 << 20

const (
	indexFile = Dir + "/index.json"
	entryFile = "/entry.json"

	// lockTimeout bounds the wait for another process that updates the history.
	lockTimeout = time.Minute
)

func format() statefile.Format { return statefile.Format{Version: 1, MaxSize: 64 << 20} }

// index holds the data that concerns the whole history instead of one entry, such as the last number that was used. It
// is stored in indexFile.
type index struct {
	// Last is the number of the newest entry that was closed and kept. Users may have seen that number, so it is never
	// reused.
	Last int `json:"last"`
	// Secrets are the paths to which Keel has written the data of a Secret.
	Secrets []string `json:"secrets,omitempty"`
	// Attempt and Unresolved hold the values that Store.LastAttempt and Store.Unresolved return.
	Attempt    Attempt  `json:"attempt,omitzero"`
	Unresolved []string `json:"unresolved,omitempty"`
}

// A Store is the history of one host. Its methods do not need the host lock.
type Store struct {
	Limits Limits

	tree *host.Tree
}

// Open returns the history of a host. It reads nothing yet.
func Open(tree *host.Tree) *Store {
	return &Store{Limits: Limits{Changes: 200, Routine: 100, Bytes: 512 << 20}, tree: tree.Own()}
}

func dirOf(number int) string { return fmt.Sprintf("%s/%08d", Dir, number) }

// Log returns the undo log of a change.
func (s *Store) Log(number int) *host.UndoLog {
	log := s.tree.UndoLog(dirOf(number))
	log.Limits = host.UndoLimits{Backup: MaxBackup, Total: s.Limits.Bytes / 2, Result: 256 << 10}
	// A power cut may lose the records of Keel's own files. An undo then leaves a newer inventory in place, which only
	// makes pruning keep more.
	log.LazyOwn = true

	return log
}

// Records returns the records of a change's undo log. Unlike UndoLog.Records, it also returns an error if records are
// missing at the end of the log. After an error, it still returns the readable records.
func (s *Store) Records(number int) ([]*host.UndoRecord, error) {
	records, err := s.Log(number).Records()

	var e Entry
	_ = format().Load(s.tree, dirOf(number)+entryFile, &e) // Store.Load reports this error

	if err == nil && len(records) < max(e.Records, 1) {
		err = fmt.Errorf("%s has no records after number %d", dirOf(number), len(records))
	}

	if err != nil {
		return records, fmt.Errorf("change %d is damaged: %w", number, err)
	}

	return records, nil
}

// loadIndex reads the index. It treats a missing or damaged index as empty, so that such an index cannot block all
// changes.
func (s *Store) loadIndex() (i index, err error) {
	err = format().Load(s.tree, indexFile, &i)
	if statefile.IsMissing(err) || statefile.IsCorrupt(err) {
		return index{}, nil
	}

	return i, err
}

// numbers returns the numbers of the history entries, newest first. The most recently assigned
// number is included even if its entry is missing on disk.
func (s *Store) numbers() (numbers []int, err error) {
	names, err := s.tree.List(Dir)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	i, err := s.loadIndex()

	for _, name := range append(names, strconv.Itoa(i.Last)) {
		if number, err := strconv.Atoi(name); err == nil && number > 0 {
			numbers = append(numbers, number)
		}
	}

	slices.Sort(numbers)
	slices.Reverse(numbers)

	return slices.Compact(numbers), err
}

// Newest returns the number of the newest entry, or 0 if the history is empty or unreadable.
func (s *Store) Newest() int {
	numbers, _ := s.numbers()
	return slices.Max(append(numbers, 0))
}

// All yields the entries, newest first. For an unreadable entry, it yields the error and an Entry in which only Number
// is set. If the whole history is unreadable, that Number is 0.
func (s *Store) All() iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		numbers, err := s.numbers()
		if err != nil {
			yield(&Entry{}, fmt.Errorf("read the history: %w", err))
			return
		}

		for _, number := range numbers {
			if !yield(s.Load(number)) {
				return
			}
		}
	}
}

// Load returns the entry with the given number. After an error, it returns an Entry in which only Number is set. The
// error wraps fs.ErrNotExist if there is no such entry.
func (s *Store) Load(number int) (*Entry, error) {
	e := new(Entry)

	err := format().Load(s.tree, dirOf(number)+entryFile, e)
	if err == nil && (e.Number != number || slices.Contains(e.Documents, nil)) {
		err = &statefile.CorruptError{Name: dirOf(number) + entryFile, Reason: "it describes another change"}
	}
	if err == nil && e.Documents == nil {
		err = s.completeUnfinished(e)
	}

	switch {
	case statefile.IsMissing(err):
		return &Entry{Number: number}, fmt.Errorf("change %d is not in the history: %w", number, fs.ErrNotExist)
	case err != nil:
		return &Entry{Number: number}, fmt.Errorf("change %d is unreadable: %w", number, err)
	}

	return e, nil
}

// completeUnfinished rebuilds e.Documents from the undo log, for a history entry whose command has
// not finished writing it. The documents are marked Running if the command is still alive, and
// otherwise Interrupted.
func (s *Store) completeUnfinished(e *Entry) error {
	result := Interrupted
	if s.isRunning(e.Number) {
		result = Running
	}

	records, err := s.Log(e.Number).Records()
	e.Documents = DocumentsOf(records)

	for _, d := range e.Documents {
		d.Result = result
	}

	return err
}

func (s *Store) isRunning(number int) bool { return s.tree.IsLocked(dirOf(number)) }

// locked calls f while it holds the history's lock, so that no other process updates the history.
func (s *Store) locked(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()

	unlock, err := s.tree.LockPath(ctx, Dir)
	if err != nil {
		return err
	}
	defer unlock()

	return f()
}

func (s *Store) save(ctx context.Context, e *Entry) error {
	if err := format().Save(ctx, s.tree, dirOf(e.Number)+entryFile, e, host.Attr{}); err != nil {
		return err
	}

	return s.noteUnresolved(ctx, e)
}

// update calls edit for each entry that is readable and not running, newest first. It saves an entry if edit returns
// true.
func (s *Store) update(ctx context.Context, edit func(*Entry) (changed bool)) error {
	if _, err := s.tree.Stat(Dir); host.IsMissing(err) {
		return nil
	}

	return s.locked(ctx, func() (errs error) {
		for e, err := range s.All() {
			if err == nil && !s.isRunning(e.Number) && edit(e) {
				errs = errors.Join(errs, s.save(ctx, e))
			}
		}

		return errs
	})
}

// Settle records in the history that the named watchdog no longer supervises its changes. After a
// rollback, pass the result, the cause and what the rollback has left, to store for those changes. Pass an empty
// result to keep their current results.
func (s *Store) Settle(ctx context.Context, watchdog string, result Result, cause, left string) error {
	undone := 0

	err := s.update(ctx, func(e *Entry) (changed bool) {
		for _, d := range e.Documents {
			if d.Watchdog != watchdog {
				continue
			}

			changed = true
			d.Watchdog = ""

			if result != "" {
				d.NoteRollback(result, left)
				d.Error = cause
				undone = max(undone, e.Undoes)
			}
		}

		return changed
	})

	s.trimCopies()

	// If a rolled-back change was itself an undo, the change that it had undone is in effect again.
	return errors.Join(err, s.Reopen(ctx, undone))
}

// A Part refers to one document of a history entry, by the entry's number and the document's name.
type Part struct {
	Number   int
	Document string
}

// SetResults changes the results of finished changes.
func (s *Store) SetResults(ctx context.Context, results map[Part]Result) error {
	return s.update(ctx, func(e *Entry) (changed bool) {
		for _, d := range e.Documents {
			if result, ok := results[Part{Number: e.Number, Document: d.Name}]; ok {
				d.Result = result
				changed = true
			}
		}

		return changed
	})
}

// Reopen marks an undone change, and its retries, as applied again. Call it when the undo has
// itself been reverted. number is the change's history number; 0 does nothing.
func (s *Store) Reopen(ctx context.Context, number int) (errs error) {
	if number == 0 {
		return nil
	}

	err := s.update(ctx, func(e *Entry) (changed bool) {
		for _, d := range e.Documents {
			if e.Number != number && d.RetryOf != number {
				continue
			}

			changed = true

			if d.Result == Undone || d.Result == PartlyUndone {
				d.Result = Applied
			}
		}

		if changed {
			log := s.Log(e.Number)
			records, err := log.Records()
			redone := slices.DeleteFunc(records, func(r *host.UndoRecord) bool { return r.File == nil && r.Redo == nil })
			errs = errors.Join(errs, err, log.SetDone(ctx, false, redone...))
		}

		return changed
	})

	return errors.Join(err, errs)
}

// A Version is a Document together with the number of the history entry that contains it.
type Version struct {
	*Document
	Number int
}

// Latest returns the last readable change of each document, by name.
func (s *Store) Latest() map[string]Version {
	latest := map[string]Version{}

	for e := range s.All() {
		for _, d := range e.Documents {
			if _, known := latest[d.Name]; !known {
				latest[d.Name] = Version{Document: d, Number: e.Number}
			}
		}
	}

	return latest
}

// UnitsBefore returns the full names of the units that the recorded changes of a document have affected. ran holds the
// units that were running before one of those changes, and down holds the listed units that never were.
func (s *Store) UnitsBefore(document string) (ran, down []string) {
	var listed []string

	for e := range s.All() {
		if d := e.Document(document); d != nil && e.Live {
			ran = restart.Union(ran, d.Running)
			listed = restart.Union(listed, d.Units.All())
		}
	}

	for _, unit := range listed {
		if !slices.Contains(ran, systemd.FullName(unit)) {
			down = append(down, systemd.FullName(unit))
		}
	}

	return ran, down
}

// SecretPaths returns the paths to which Keel has written a Secret. The content of those files must not be shown.
func (s *Store) SecretPaths() ([]string, error) {
	i, err := s.loadIndex()

	for e := range s.All() { // search the logs too, in case the index was lost
		records, _ := s.Log(e.Number).Records() // after an error, use the readable records

		for _, r := range records {
			if r.Secret && r.File != nil && !slices.Contains(i.Secrets, r.Path()) {
				i.Secrets = append(i.Secrets, r.Path())
			}
		}
	}

	return i.Secrets, err
}

// create makes the history's directory, for root only. The parent directory must remain accessible to other users.
func (s *Store) create() error {
	if _, err := s.tree.Mkdir(path.Dir(Dir), 0o755); err != nil {
		return err
	}

	_, err := s.tree.Mkdir(Dir, 0o700)

	return err
}

// remove deletes an entry. It first renames the entry's directory, so that a crash cannot leave a partly deleted entry.
func (s *Store) remove(number int) error {
	const trash = Dir + "/trash"

	if err := s.tree.RemoveFlat(trash); err != nil {
		return err
	}

	if err := s.tree.Rename(dirOf(number), trash); err != nil && !host.IsMissing(err) {
		return err
	}

	return s.tree.RemoveFlat(trash)
}
