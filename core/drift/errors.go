package drift

import (
	"errors"
	"fmt"
	"strings"
)

// multiError joins errors on one line.
type multiError []error

func (e multiError) Error() string {
	texts := make([]string, len(e))
	for i, err := range e {
		texts[i] = err.Error()
	}

	return strings.Join(texts, "; ")
}

func (e multiError) Unwrap() []error { return e }

// Problems returns the separate problems in the error of a run, whose own text has them all on one line.
func Problems(err error) []error {
	if several, ok := err.(multiError); ok { //nolint:errorlint // what wraps them would be lost
		return several
	}

	return []error{err}
}

// join is like errors.Join, but on one line.
func join(errs []error) error {
	var some multiError
	for _, err := range errs {
		if err != nil {
			some = append(some, err)
		}
	}

	switch len(some) {
	case 0:
		return nil
	case 1:
		return some[0]
	}

	return some
}

// checkError returns the error of a check: the unknown fields.
func checkError(r Report) error {
	var errs []error
	for _, f := range r {
		if f.Verdict == Unreadable {
			errs = append(errs, unknownError(f))
		}
	}

	return join(errs)
}

// Refusal returns the reason why a declared field must not be changed: it is unknown, or has a note.
func (r Report) Refusal() error {
	var errs []error
	for _, f := range r {
		switch {
		case f.blocked():
			errs = append(errs, unknownError(f))
		case f.Verdict == Drift && f.Note != "":
			errs = append(errs, fmt.Errorf("%s: %s", f.Path, f.Note))
		}
	}

	return join(errs)
}

// runError returns the error of a run: failed steps, and leaves that still differ
// without a failed step that explains them.
func runError(r Report, outcomes []Outcome) error {
	errs := failures(outcomes)
	for _, f := range r {
		if f.Verdict == Drift || f.Verdict == Unreadable {
			errs = append(errs, remainingDrift(f, outcomes))
		}
	}

	return join(errs)
}

// remainingDrift returns the error for a field that still differs after the steps, or nil if a
// failed step or a note already explains it.
func remainingDrift(f Finding, outcomes []Outcome) error {
	var lastWrite *Outcome
	for i, o := range outcomes {
		if !touches(o.Step, f.Path) {
			continue
		}

		notApplied := o.Undone || (o.Step.Do != nil && o.Skipped)
		if o.Failed() || (notApplied && !f.blocked()) {
			return nil
		}

		lastWrite = &outcomes[i]
	}

	switch {
	case f.Verdict == Unreadable:
		return unknownError(f)
	case lastWrite == nil:
		return fmt.Errorf("%s differs and cannot be corrected automatically: declared %s, observed %s",
			f.Path, Text(f.Declared), Text(f.Observed))
	case lastWrite.Step.Do != nil:
		return fmt.Errorf("%s still differs after %q: declared %s, observed %s",
			f.Path, lastWrite.Step.Text, Text(f.Declared), Text(f.Observed))
	}

	return nil
}

func unknownError(f Finding) error {
	return fmt.Errorf("%s is unknown: %s", f.Path, f.Reason)
}

// failures lists the errors of steps. It reports only once that the run was cancelled before
// some steps started.
func failures(outcomes []Outcome) []error {
	var errs []error
	cancelled := false
	for _, o := range outcomes {
		switch {
		case o.Refused != "" && o.Step.Internal: // its text would only distract from the cause
			errs = append(errs, fmt.Errorf("refused: %s", o.Refused))
		case o.Refused != "" && o.Step.OwnErrors:
			errs = append(errs, errors.New(o.Refused))
		case o.Refused != "":
			errs = append(errs, fmt.Errorf("%s: refused: %s", o.Step.Text, o.Refused))
		case o.Err != nil && o.Skipped:
			if !cancelled {
				errs = append(errs, fmt.Errorf("%s: not started: %w", o.Step.Text, o.Err))
			}

			cancelled = true
		case o.Err != nil && strings.HasPrefix(o.Err.Error(), o.Step.Text+": "):
			errs = append(errs, o.Err) // it names the step itself
		case o.Err != nil && o.Step.OwnErrors:
			errs = append(errs, o.Err)
		case o.Err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", o.Step.Text, o.Err))
		}
	}

	return errs
}
