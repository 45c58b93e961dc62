package drift

import "slices"

// Verdict is the result of comparing one field's declared and observed values, such as same, drift or unknown. Its
// text is part of the output format.
type Verdict string

// The verdicts.
const (
	Same        Verdict = "same"
	Drift       Verdict = "drift"
	Unreadable  Verdict = "unknown"
	NotDeclared Verdict = "not declared"
	NotCompared Verdict = "not compared"
)

// Finding is the comparison of one field: its declared value, its observed value and the Verdict. Reason says why the
// field is unknown or not compared. Note and Hint are copied from the observed Field if the field has drifted.
type Finding struct {
	Path     Path
	Verdict  Verdict
	Declared any
	Observed any
	// Explained is set if Declared holds the Field.Display text instead of the compared value. The text of a step then
	// includes that explanation too.
	Explained bool
	Reason    string
	Note      string
	Hint      string
	// Kind is the machine-readable cause of an unknown value, such as "permission".
	Kind string
}

// blocked reports whether the field could not be read, so that writing it is unsafe.
func (f Finding) blocked() bool { return f.Verdict == Unreadable && f.Kind != Unset }

// Report is the result of comparing a target, with one Finding for each field. The declared fields come first, in
// their order, and then the undeclared ones.
type Report []Finding

// Count returns the number of findings with verdict v.
func (r Report) Count(v Verdict) int {
	n := 0
	for _, f := range r {
		if f.Verdict == v {
			n++
		}
	}

	return n
}

// At returns the finding for the field at p.
func (r Report) At(p Path) (f Finding, ok bool) {
	for _, f := range r {
		if slices.Equal(f.Path, p) {
			return f, true
		}
	}

	return Finding{}, false
}

// without returns the findings whose path is not at, above or below any of the given paths.
func (r Report) without(paths []Path) Report {
	return slices.DeleteFunc(slices.Clone(r), func(f Finding) bool { return slices.ContainsFunc(paths, f.Path.overlaps) })
}

// InSync reports whether every declared field matches its observed value. Fields that are not compared are ignored.
func (r Report) InSync() bool { return r.Count(Drift)+r.Count(Unreadable) == 0 }

// Compare compares the declared with the observed state, and returns a verdict for each field. It has no side effects.
//
// A declared field that was not observed gets the verdict "unknown", never "same" or "drift". An observed Unknown also
// applies to all fields below it that have no value of their own. If several Unknowns apply, the one with the longest
// path is used. A declared Skip also applies to all observed fields below it. Undeclared fields are omitted if they are
// nil or Unknown.
func Compare(declared, observed State) Report {
	seen := make(map[string]Field, len(observed)) // allocated here, so that a small map stays on the stack
	index(seen, observed)

	var skipped []Path
	known := make(map[string]bool, len(declared))
	report := make(Report, 0, len(declared))

	for _, field := range declared {
		known[field.Path.key()] = true
		if _, ok := field.Value.(Skip); ok {
			skipped = append(skipped, field.Path)
		}

		report = append(report, compareField(field, seen))
	}

	for _, field := range observed {
		key := field.Path.key()
		if known[key] || covered(skipped, field.Path) {
			continue
		}

		known[key] = true // list an undeclared field only once

		if f, ok := undeclared(seen[key]); ok {
			report = append(report, f)
		}
	}

	return report
}

// compareField returns the verdict on one declared field.
func compareField(field Field, seen map[string]Field) Finding {
	finding := Finding{Path: field.Path, Declared: field.display(), Explained: field.Display != nil}
	actual, ok := seen[field.Path.key()]
	value := Canon(field.Value)

	switch declared := value.(type) {
	case Skip:
		finding.Verdict = NotCompared
		finding.Reason = declared.Reason
		finding.Hint = actual.Hint
		finding.Declared = Canon(declared.Value)

		if _, unknown := actual.Value.(Unknown); !unknown {
			finding.Observed = actual.display()
		}

		if declared.Withhold {
			finding.Declared = nil
			finding.Observed = nil
		}

		return finding
	case Unknown:
		finding.Declared = nil
		return finding.unknown(declared)
	}

	if !ok {
		actual.Value = inheritedUnknown(field.Path, seen)
	}

	switch observed := actual.Value.(type) {
	case Unknown:
		return finding.unknown(observed)
	case Skip:
		return finding.unknown(Unknown{Bug, "the reader skipped it: " + observed.Reason})
	case Mismatch:
		actual.Display = observed.Description
	}

	finding.Observed = actual.display()
	if equal(value, actual.Value) {
		finding.Verdict = Same
		return finding
	}

	finding.Verdict = Drift
	finding.Note = actual.Note
	finding.Hint = actual.Hint

	return finding
}

func (f Finding) unknown(u Unknown) Finding {
	f.Verdict = Unreadable
	f.Reason = u.Reason
	f.Kind = u.Kind

	return f
}

// inheritedUnknown returns why the field p is missing from the observed fields in seen. Normally a
// parent field was unreadable, and the result is that parent's Unknown. Otherwise the omission is a
// bug, and the result says so.
func inheritedUnknown(p Path, seen map[string]Field) Unknown {
	for n := len(p) - 1; n >= 0; n-- {
		if u, ok := seen[p[:n].key()].Value.(Unknown); ok {
			return u
		}
	}

	return Unknown{Bug, "not observed"}
}

// undeclared returns the finding for an observed field that is not declared. The second result is false if the report
// should omit the field.
func undeclared(field Field) (f Finding, ok bool) {
	f = Finding{Path: field.Path, Verdict: NotDeclared, Observed: field.display()}
	switch observed := field.Value.(type) {
	case nil, Unknown:
		return f, false
	case Skip:
		f.Verdict = NotCompared
		f.Reason = observed.Reason
		f.Observed = Canon(observed.Value)

		if observed.Withhold {
			f.Observed = nil
		}
	}

	return f, true
}

func covered(prefixes []Path, p Path) bool {
	for _, prefix := range prefixes {
		if prefix.Covers(p) {
			return true
		}
	}

	return false
}

// index adds the observed fields to seen, keyed by path and with their values normalized by Canon.
// Fields with the same path are combined by mergeObservations.
func index(seen map[string]Field, observed State) {
	for _, field := range observed {
		field.Value = Canon(field.Value)
		key := field.Path.key()

		if before, again := seen[key]; again {
			field = mergeObservations(before, field)
		}

		seen[key] = field
	}
}

// mergeObservations combines two observations of the same field. A value wins over an Unknown, and
// the reasons of two Unknowns are joined. Two different values contradict each other, and become an
// Unknown.
func mergeObservations(first, second Field) Field {
	contradiction := Unknown{Bug, "observed twice, with different values"}
	was, wasUnknown := first.Value.(Unknown)
	is, isUnknown := second.Value.(Unknown)

	switch {
	case wasUnknown && was == contradiction:
		return first // a third value does not resolve the contradiction
	case wasUnknown && isUnknown:
		if is.Reason != was.Reason {
			first.Value = Unknown{was.Kind, was.Reason + "; " + is.Reason}
		}
		return first
	case wasUnknown:
		return second
	case isUnknown || equal(first.Value, second.Value):
		return first
	}

	return Field{Path: second.Path, Value: contradiction}
}
