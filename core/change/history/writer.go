package history

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
)

// A Writer adds one entry to the history. The entry is created, and gets its number, when the first change is recorded.
type Writer struct {
	Entry

	store  *Store
	log    *host.UndoLog
	unlock func()
}

// Write returns a Writer for a new entry. The given entry must have no documents yet. The caller must call Writer.Close
// afterwards, and pass the documents there.
func (s *Store) Write(e Entry) *Writer { return &Writer{Entry: e, store: s} }

// Record implements host.Recorder.
func (w *Writer) Record(ctx context.Context, c host.Change) error {
	if w.log == nil {
		if err := w.open(ctx); err != nil {
			return fmt.Errorf("add a change to the history: %w", err)
		}
	}

	return w.log.Record(ctx, c)
}

func (w *Writer) open(ctx context.Context) error {
	const incomplete = Dir + "/new"

	s := w.store
	if err := s.create(); err != nil {
		return err
	}

	return s.locked(ctx, func() error {
		numbers, err := s.numbers()
		if err != nil {
			return err
		}

		e := w.Entry
		e.Number = slices.Max(append(numbers, 0)) + 1

		if err := format().Save(ctx, s.tree, incomplete+entryFile, e, host.Attr{Parents: 0o700}); err != nil {
			return err
		}

		unlock, err := s.tree.LockPath(ctx, incomplete)
		if err != nil {
			return err
		}

		if err := s.tree.Rename(incomplete, dirOf(e.Number)); err != nil {
			unlock()
			return err
		}

		w.Entry = e
		w.log = s.Log(e.Number)
		w.unlock = unlock

		return nil
	})
}

// Seal saves the current state of each file that was just changed, so that an undo can detect later
// edits by others. Call it as soon as the changes are made.
func (w *Writer) Seal(ctx context.Context) error {
	if w.log == nil {
		return nil
	}

	return w.log.Seal(ctx)
}

// Records returns the records that were written so far.
func (w *Writer) Records() ([]*host.UndoRecord, error) {
	if w.log == nil {
		return nil, nil
	}

	return w.log.Records()
}

// Close finishes the history entry with the results of the given documents, and deletes old entries
// that exceed the history's limits. If nothing changed, or the run only repeated an earlier
// failure, Close discards the entry and sets Number to 0.
func (w *Writer) Close(ctx context.Context, documents ...*Document) error {
	if w.log == nil {
		return nil
	}
	defer w.store.trimCopies() // after the unlock, because the entry counts as running until then
	defer w.unlock()

	sealErr := errors.Join(w.Seal(ctx), w.log.Sync())

	records, err := w.store.Records(w.Number)
	if err != nil && w.log.Len() > 0 {
		return err
	}

	effects := Effects(records)
	w.Documents = slices.DeleteFunc(slices.Clone(documents), func(d *Document) bool { return effects[d.Name] == nil })

	return errors.Join(sealErr, w.store.locked(ctx, func() error {
		if len(w.Documents) > 0 && !w.countAsRetry(ctx, effects) {
			w.addFailures(documents, effects)
			return w.keep(ctx, records)
		}

		number := w.Number
		w.Number = 0

		return w.store.remove(number)
	}))
}

// addFailures adds to the history entry of a partly successful command the documents that failed
// without changing anything. This lets Keel recognize the next attempt to apply them as a retry.
func (w *Writer) addFailures(documents []*Document, effects map[string][]*host.UndoRecord) {
	if w.Agent || !slices.ContainsFunc(w.Documents, func(d *Document) bool { return d.Result.InEffect() }) {
		return
	}

	for _, d := range documents {
		if effects[d.Name] == nil && d.Result == Failed {
			d.Units = restart.Units{}
			d.HealthChecks = nil
			w.Documents = append(w.Documents, d)
		}
	}
}

func (w *Writer) keep(ctx context.Context, records []*host.UndoRecord) error {
	s := w.store
	w.Entry.Records = len(records)

	if err := s.save(ctx, &w.Entry); err != nil {
		return err
	}

	i, err := s.loadIndex()
	if err != nil {
		return err
	}

	i.Last = max(i.Last, w.Number)
	eraseErr := s.eraseSecrets(ctx, &w.Entry, records, &i)

	return errors.Join(eraseErr, format().Save(ctx, s.tree, indexFile, i, host.Attr{}), s.trim())
}

// countAsRetry keeps identical failures from filling the history. If this run failed like an
// earlier attempt and made no new changes, countAsRetry increments the earlier entry's Retries and
// returns true.
func (w *Writer) countAsRetry(ctx context.Context, effects map[string][]*host.UndoRecord) bool {
	first, err := w.store.Load(w.Documents[0].RetryOf)
	if err != nil {
		return false
	}

	earlier, _ := w.store.Records(first.Number) // unreadable records match nothing

	isNew := func(r *host.UndoRecord) bool {
		return r.File != nil || r.Account != nil || !slices.ContainsFunc(earlier, func(other *host.UndoRecord) bool {
			isSameUpgrade := r.Transaction() != nil && r.Transaction().SameVersions(other.Transaction())
			isAlike := other.Irreversible == r.Irreversible && (isSameUpgrade || reflect.DeepEqual(other.Reversal, r.Reversal))

			return !other.Void && isAlike && slices.Equal(other.Command, r.Command)
		})
	}

	for _, d := range w.Documents {
		if d.RetryOf != first.Number || d.Result != Failed || slices.ContainsFunc(effects[d.Name], isNew) {
			return false
		}
	}

	first.Retries++

	return w.store.save(ctx, first) == nil
}

// Effects filters undo records down to those that really changed the host, and groups them by
// document name. It drops changes that were never carried out, changes to Keel's bookkeeping files,
// and changes that cancelled each other out.
func Effects(records []*host.UndoRecord) map[string][]*host.UndoRecord {
	first := map[string]*host.UndoRecord{}
	last := map[string]*host.UndoRecord{}

	for _, r := range records {
		if key := ObjectOf(r); key != "" {
			last[key] = r

			if first[key] == nil {
				first[key] = r
			}
		}
	}

	effects := map[string][]*host.UndoRecord{}

	for _, r := range records {
		key := ObjectOf(r)
		isUnchanged := key != "" && isRoundTrip(first[key], last[key])

		isBookkeeping := r.IsOwn() && r.Subject == ""
		if !r.Void && !isBookkeeping && !isUnchanged {
			effects[r.Document] = append(effects[r.Document], r)
		}
	}

	return effects
}

// ObjectOf returns the path or the account that a record is about, as in "/etc/motd" or "user alice". It returns "" for
// any other record.
func ObjectOf(r *host.UndoRecord) string {
	if r.Account != nil {
		return r.Account.Kind + " " + r.Account.Name
	}

	return r.Path()
}

func isRoundTrip(first, last *host.UndoRecord) bool {
	if first.Account != nil {
		return maps.Equal(first.Account.Before, last.Account.After)
	}

	return last.After != nil && last.After.Equal(first.File.Fingerprint())
}
