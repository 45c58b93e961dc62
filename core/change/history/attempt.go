package history

import (
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/host"
)

// An Attempt describes a command that tried to change the host but created no history entry, for example because the
// change was refused.
type Attempt struct {
	// After is the number of the entry that was newest when the command ran.
	After int `json:"after"`
	// Continues is the number of the change that the command tried to complete or to undo, or 0.
	Continues int `json:"continues,omitempty"`
}

// NoteAttempt records that a command tried to change the host but created no entry. Without that record, keel undo
// after a refused command would revert the change before it, which is not what the user means. NoteAttempt writes
// nothing on a host without a history.
func (s *Store) NoteAttempt(ctx context.Context, continues int) error {
	newest := s.Newest()
	if newest == 0 {
		return nil
	}

	return s.editIndex(ctx, func(i *index) { i.Attempt = Attempt{After: newest, Continues: continues} })
}

// NoteUnchanged records that a command changed nothing because the host already matched the named documents. A
// following keel undo then does not revert an unrelated earlier change. NoteUnchanged records nothing if one of the
// documents is part of the newest entry, because the command then only repeated that change.
func (s *Store) NoteUnchanged(ctx context.Context, documents []string) error {
	if len(documents) == 0 || s.Newest() == 0 {
		return nil
	}

	newest, err := s.Load(s.Newest())
	if err != nil || slices.ContainsFunc(documents, func(name string) bool { return newest.Document(name) != nil }) {
		return err
	}

	return s.NoteAttempt(ctx, 0)
}

// LastAttempt returns the record of the latest command that tried to change the host but created no history entry. It
// returns the zero value if there was none.
func (s *Store) LastAttempt() (Attempt, error) {
	i, err := s.loadIndex()
	return i.Attempt, err
}

// Unresolved returns the names of the documents whose change went wrong (see Result.WentWrong), and that have had no
// successful run since. Changes by agents, and undos, are not included.
func (s *Store) Unresolved() ([]string, error) {
	i, err := s.loadIndex()
	return i.Unresolved, err
}

// Resolve records that the host now matches the named documents, and removes them from the list of documents whose last
// change went wrong. This needs its own call because a successful run may have changed nothing, and then has no entry.
// If the newest change of such a document was interrupted, Resolve marks that change as Applied.
func (s *Store) Resolve(ctx context.Context, documents []string) error {
	if completed := s.interrupted(documents); len(completed) > 0 {
		if err := s.SetResults(ctx, completed); err != nil {
			return err
		}
	}

	return s.editIndex(ctx, func(i *index) {
		i.Unresolved = slices.DeleteFunc(slices.Clone(i.Unresolved), func(name string) bool { return slices.Contains(documents, name) })
	})
}

// NoteLeft records what an incomplete undo could not revert. The map holds a description for each affected document of
// an entry. NoteLeft also adds those documents to the list of those whose last change went wrong.
func (s *Store) NoteLeft(ctx context.Context, left map[Part]string) error {
	if len(left) == 0 {
		return nil
	}

	err := s.update(ctx, func(e *Entry) (changed bool) {
		for _, d := range e.Documents {
			if text, ok := left[Part{Number: e.Number, Document: d.Name}]; ok {
				d.Left = text
				changed = true
			}
		}

		return changed
	})

	return errors.Join(err, s.editIndex(ctx, func(i *index) {
		for part := range left {
			if !slices.Contains(i.Unresolved, part.Document) {
				i.Unresolved = append(i.Unresolved, part.Document)
			}
		}
	}))
}

// interrupted finds the named documents whose change in the newest entry was interrupted. It returns a map that gives
// each of them the result Applied. It skips documents that a watchdog still supervises.
func (s *Store) interrupted(documents []string) map[Part]Result {
	newest := s.Newest()
	if i, err := s.loadIndex(); err != nil || i.Last == newest { // the newest entry was closed normally
		return nil
	}

	e, _ := s.Load(newest) // after an error, e has no documents
	results := map[Part]Result{}

	for _, d := range e.Documents {
		if d.Result == Interrupted && d.Watchdog == "" && slices.Contains(documents, d.Name) {
			results[Part{Number: newest, Document: d.Name}] = Applied
		}
	}

	return results
}

// noteUnresolved adds the entry's documents whose change went wrong to the stored list that Store.Unresolved returns.
// The caller must hold the history's lock.
func (s *Store) noteUnresolved(ctx context.Context, e *Entry) error {
	i, changed, err := s.editedIndex(func(i *index) {
		for _, d := range e.Documents {
			if d.Result.WentWrong() && !e.Agent && e.Undoes == 0 && !slices.Contains(i.Unresolved, d.Name) {
				i.Unresolved = append(i.Unresolved, d.Name)
			}
		}
	})
	if !changed {
		return err
	}

	return format().Save(ctx, s.tree, indexFile, i, host.Attr{})
}

// editIndex changes the history's index file with the given function and saves the result. It takes the history's lock
// only if the function changes something, so the function may be called twice.
func (s *Store) editIndex(ctx context.Context, edit func(*index)) error {
	if _, changed, err := s.editedIndex(edit); !changed {
		return err
	}

	return s.locked(ctx, func() error {
		i, changed, err := s.editedIndex(edit)
		if !changed {
			return err
		}

		return format().Save(ctx, s.tree, indexFile, i, host.Attr{})
	})
}

func (s *Store) editedIndex(edit func(*index)) (edited index, changed bool, err error) {
	stored, err := s.loadIndex()

	edited = stored
	edit(&edited)

	return edited, err == nil && !reflect.DeepEqual(stored, edited), err
}
