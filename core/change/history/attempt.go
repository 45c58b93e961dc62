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

// NoteUnchanged records that a command applied the named documents but had nothing to change. This
// keeps a following keel undo from reverting an older, unrelated change.
func (s *Store) NoteUnchanged(ctx context.Context, documents []string) error {
	if len(documents) == 0 || s.Newest() == 0 {
		return nil
	}

	newest, err := s.Load(s.Newest())
	// If the newest entry contains one of the documents, the command only repeated that change, so
	// nothing is recorded.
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

// Unresolved returns the names of the documents, such as NodeConfigs, whose change failed or was
// rolled back, and that have not been applied successfully since. Failures of agents are not
// included. See Result.WentWrong.
func (s *Store) Unresolved() ([]string, error) {
	i, err := s.loadIndex()
	return i.Unresolved, err
}

// Resolve clears the recorded failures of the named documents (see Unresolved), and marks their
// interrupted changes in the newest history entry as Applied. Call it after the documents were
// applied successfully, even if nothing had to change.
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

// NoteLeft stores in the history what an incomplete undo has left on the host. left has one
// description for each affected document. Store.Unresolved lists those documents from then on.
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

// interrupted finds which of the named documents Keel was applying when its latest change was
// interrupted. It maps each to Applied, ready for SetResults. Changes that a watchdog may still
// roll back are left out.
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

// noteUnresolved saves the names of the documents in e that failed or were rolled back, for
// Store.Unresolved to report. The caller must hold the history's lock.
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
