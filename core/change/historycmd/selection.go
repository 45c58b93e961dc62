package historycmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
)

// newestAttempt chooses the change that keel undo reverts when the user gives no number: the one
// that the most recent command worked on. If there is nothing to undo, it returns 0 and the reason.
func newestAttempt(store *history.Store) (number int, reason string, _ error) {
	attempt, _ := store.LastAttempt() // store.All reports the same error
	// For a retry, choose the first attempt, unless other changes were made in between.
	firstAttempt := 0

	for e, err := range store.All() {
		if err != nil {
			return 0, "", report.Exitf(report.ExitUnreadable, "%w; to undo an earlier change, specify its number", err)
		}

		isRepair := !slices.ContainsFunc(e.Documents, func(d *history.Document) bool { return !d.Repair })

		switch {
		case e.Number == firstAttempt:
			return e.Number, "", nil
		case number != 0:
		case attempt.After >= e.Number:
			return attempt.Continues, "the last attempt changed nothing", nil
		case e.Undoes != 0:
			return e.Undoes, "", nil
		case len(inEffect(e, nil)) == 0:
			return e.Number, "", nil
		case e.Agent && isRepair:
			return 0, fmt.Sprintf("change %d is a repair by an agent", e.Number), nil
		default:
			number = e.Number
			firstAttempt = e.Documents[0].RetryOf
		}

		isOther := func(d *history.Document) bool { return d.RetryOf != firstAttempt }
		if firstAttempt == 0 || slices.ContainsFunc(e.Documents, isOther) {
			break
		}
	}

	return number, "the history is empty", nil
}

// newestInEffect returns the newest change that is still in effect and is not itself an undo, or nil.
func newestInEffect(store *history.Store) *history.Entry {
	for e := range store.All() {
		if e.Undoes == 0 && len(inEffect(e, nil)) > 0 {
			return e
		}
	}

	return nil
}

// inEffect returns the documents of an entry that are still in effect, and so can be undone. If any document names are
// given, the result is limited to those documents.
func inEffect(e *history.Entry, only []string) []*history.Document {
	return slices.DeleteFunc(slices.Clone(e.Documents), func(d *history.Document) bool {
		return !d.Result.InEffect() || (len(only) > 0 && !slices.Contains(only, d.Name))
	})
}

// A selection lists what one keel undo reverts: the chosen documents of a history entry, and any
// later attempts to finish applying them.
type selection struct {
	store *history.Store
	entry *history.Entry

	versions []history.Version // oldest first
	// superseded holds each subject, such as a sysctl, that a later change has set too. The value is a message that
	// names that change.
	superseded map[string]string
	// leftDown holds the units that the change, or a failed attempt to undo it, may have stopped.
	leftDown []string
}

// selectChange collects what keel undo must revert for the history entry with the given number,
// including later retries of it. If only is not empty, it names the documents to revert. Documents
// that are already undone are skipped unless again is set.
func selectChange(store *history.Store, number int, only []string, again bool) (*selection, error) {
	entry, err := store.Load(number)
	if err != nil {
		return nil, unreadable(err)
	}

	for _, name := range only {
		if entry.Document(name) == nil {
			return nil, report.Exitf(report.ExitUsage, "--document: change %d has no document %s; see keel history %[1]d", number, name)
		}
	}

	s := &selection{store: store, entry: entry, superseded: map[string]string{}}

	// Unreadable entries are skipped. The plan still notices their changes, by comparing the files.
	for e := range store.All() {
		if e.Number < number {
			break
		}

		for _, d := range e.Documents {
			if again && e.Number == number && d.Result == history.Undone {
				d.Result = history.Applied
			}
		}

		s.add(e, only)
	}

	return s, nil
}

// add includes history entry e in the undo if e is the chosen change or a retry of it. If e is some
// other later change, add notes in s.superseded the settings, such as sysctls, that e has set
// since. Call it with the newest entry first.
func (s *selection) add(e *history.Entry, only []string) {
	var versions []history.Version

	for _, d := range inEffect(e, only) {
		if e.Number == s.entry.Number || d.RetryOf == s.entry.Number {
			versions = append(versions, history.Version{Document: d, Number: e.Number})
		}
	}

	s.versions = append(versions, s.versions...)

	for _, d := range e.Documents {
		isSelected := slices.ContainsFunc(versions, func(v history.Version) bool { return v.Document == d })
		isFailedUndo := e.Undoes == s.entry.Number && d.Result.WentWrong()

		if isSelected || isFailedUndo {
			s.leftDown = restart.Union(s.leftDown, d.LeftDown())
		}
	}

	if e.Number == s.entry.Number || e.Undoes != 0 {
		return
	}

	records, _ := s.store.Records(e.Number) // after an error, use the readable records

	for _, r := range records {
		if r.Command == nil || r.Subject == "" || r.Done {
			continue
		}

		if d := e.Document(r.Document); d != nil && d.Result.InEffect() && !d.Repair && d.RetryOf != s.entry.Number {
			s.superseded[r.Subject] = fmt.Sprintf("change %d has set it since", e.Number)
		}
	}
}

// records returns the undo records of the selected documents, oldest first. The caller must hold the host lock.
func (s *selection) records() (selected []*host.UndoRecord, errs error) {
	isSelected := map[history.Part]bool{}
	var numbers []int

	for _, v := range s.versions {
		isSelected[history.Part{Number: v.Number, Document: v.Name}] = true
		numbers = append(numbers, v.Number)
	}

	for _, number := range slices.Compact(numbers) {
		records, err := s.store.Records(number)
		errs = errors.Join(errs, err)

		for _, r := range records {
			if isSelected[history.Part{Number: number, Document: r.Document}] {
				selected = append(selected, r)
			}
		}
	}

	return selected, errs
}

// documents returns the selected documents, oldest first.
func (s *selection) documents() (documents []*history.Document) {
	for _, v := range s.versions {
		documents = append(documents, v.Document)
	}

	return documents
}

// Document describes the undo itself for the history. It merges the units to restart and the health
// checks of all documents being undone. It implements transaction.Documented.
func (s *selection) Document() *history.Document {
	sum := new(history.Document)
	checks := history.ChecksAfterRevert(s.documents())

	for _, v := range s.versions {
		sum.Units = sum.Units.With(v.Units)
		sum.Sensitive = sum.Sensitive || v.Sensitive
		sum.QuietUnits = sum.QuietUnits || v.QuietUnits
		sum.Window = max(sum.Window, v.Window)
		sum.Redacted = sum.Redacted || v.Redacted

		if v.HealthChecks == nil {
			continue
		}

		t := cmp.Or(sum.HealthChecks, new(history.HealthChecks))
		t.Checks = append(t.Checks, checks[v.Document]...)
		t.Required = append(t.Required, v.HealthChecks.Required...)
		t.MinReady = max(t.MinReady, v.HealthChecks.MinReady)
		t.UnhealthyTimeout = max(t.UnhealthyTimeout, v.HealthChecks.UnhealthyTimeout)
		t.Deadline = max(t.Deadline, v.HealthChecks.Deadline)
		sum.HealthChecks = t
	}

	return sum
}
