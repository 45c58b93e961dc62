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

// Problems splits the error of a run into its separate problems. The error's own text has them all on one line.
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

// checkError returns an error that lists the unknown fields of a report, or nil if there are none.
func checkError(r Report) error {
	var errs []error
	for _, f := range r {
		if f.Verdict == Unreadable {
			errs = append(errs, unknownError(f))
		}
	}

	return join(errs)
}

// Refusal returns an error that lists the fields that Keel refuses to correct, or nil if there are
// none. These are the unreadable fields, and the drifted fields whose Note names an obstacle.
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

// runError returns the overall error of a reconciliation, or nil. It lists the failed steps in
// outcomes, and any drift in r that those failures do not account for.
func runError(r Report, outcomes []Outcome) error {
	errs := failures(outcomes)
	for _, f := range r {
		if f.Verdict == Drift || f.Verdict == Unreadable {
			errs = append(errs, remainingDrift(f, outcomes))
		}
	}

	return join(errs)
}

// remainingDrift returns an error saying that field f is still wrong after the plan has run. To
// avoid reporting a problem twice, it returns nil if the step for that field failed, was skipped or
// undone, or only explains the difference.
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
	case lastWrite == nil && len(outcomes) == 1 && outcomes[0].Failed(): // the only step has uncovered this drift
		return nil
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

// failures returns the errors of the steps that failed or were refused. If the run was cancelled, only the first of the
// steps that did not start is reported.
func failures(outcomes []Outcome) []error {
	var errs []error
	cancelled := false
	for _, o := range outcomes {
		switch {
		case o.Refused != "" && o.Step.Internal: // the step's text would only distract from the cause
			errs = append(errs, fmt.Errorf("refused: %s", o.Refused))
		case o.Refused != "" && (o.Step.OwnErrors || o.namesField):
			errs = append(errs, errors.New(o.Refused))
		case o.Refused != "":
			errs = append(errs, fmt.Errorf("%s: refused: %s", o.Step.Text, o.Refused))
		case o.Err != nil && o.Skipped:
			if !cancelled {
				errs = append(errs, fmt.Errorf("%s: not started: %w", o.Step.Text, o.Err))
			}

			cancelled = true
		case o.Err != nil && strings.HasPrefix(o.Err.Error(), o.Step.Text+": "):
			errs = append(errs, o.Err) // the error already names the step
		case o.Err != nil && o.Step.OwnErrors:
			errs = append(errs, o.Err)
		case o.Err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", o.Step.Text, o.Err))
		}
	}

	return errs
}
