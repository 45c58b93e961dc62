package history

import (
	"context"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/host"
)

// An Attempt is a command that tried to change the host and left no entry, for example because it was refused.
type Attempt struct {
	// After is the number of the newest entry at that time.
	After int `json:"after"`
	// Continues is the number of the change that it tried to complete or to undo, or 0.
	Continues int `json:"continues,omitempty"`
}

// NoteAttempt records an Attempt, so that keel undo does not take an older change for the newest. It writes nothing
// on a host without a history.
func (s *Store) NoteAttempt(ctx context.Context, continues int) error {
	newest := s.Newest()
	if newest == 0 {
		return nil
	}

	return s.editIndex(ctx, func(i *index) { i.Attempt = Attempt{After: newest, Continues: continues} })
}

// NoteUnchanged records a command that found its documents in sync as an Attempt, unless it only repeats the newest
// change.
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

// LastAttempt returns the latest Attempt. It is zero if there was none.
func (s *Store) LastAttempt() (Attempt, error) {
	i, err := s.loadIndex()
	return i.Attempt, err
}

// Unresolved returns the names of the documents that have a change which went wrong, and no successful run since.
func (s *Store) Unresolved() ([]string, error) {
	i, err := s.loadIndex()
	return i.Unresolved, err
}

// Resolve records that the host matches some documents. Such a run may have changed nothing, and have no entry.
// If the newest change was interrupted, it has then completed that one.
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

// interrupted returns the result Applied for those of the documents that the newest entry did not finish.
func (s *Store) interrupted(documents []string) map[Part]Result {
	newest := s.Newest()
	if i, err := s.loadIndex(); err != nil || i.Last == newest { // it has ended
		return nil
	}

	e, _ := s.Load(newest) // it is empty after an error
	results := map[Part]Result{}

	for _, d := range e.Documents {
		if d.Result == Interrupted && d.Watchdog == "" && slices.Contains(documents, d.Name) {
			results[Part{Number: newest, Document: d.Name}] = Applied
		}
	}

	return results
}

// noteUnresolved adds the documents of an entry that went wrong to the index. The caller holds the history's lock.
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

// editIndex takes the history's lock only if there is something to write.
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
