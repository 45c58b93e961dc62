package document

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A Code identifies the validation rule that a Problem violates. Use errors.Is to find it in an error.
type Code string

// The codes of the problems that are found while reading a document.
const (
	Syntax    Code = "syntax" // not YAML, or not exactly one document
	Repeated  Code = "repeated key"
	Unknown   Code = "unknown key"
	Missing   Code = "missing key"
	WrongType Code = "type"
	Invalid   Code = "invalid" // violates a rule that has no code of its own
)

func (c Code) Error() string { return string(c) }

// A Problem is one error in a document.
type Problem struct {
	Code   Code
	Path   Path   // empty for the whole document
	Line   int    // in the file, from 1; 0 if unknown
	Column int    // from 1; 0 if unknown or not needed
	Value  string // the value as the user wrote it; empty if it must not be shown
	Reason string // what is wrong, and what is valid
}

func (p Problem) Error() string {
	var b strings.Builder
	if p.Line > 0 {
		fmt.Fprintf(&b, "line %d", p.Line)
		if p.Column > 0 {
			fmt.Fprintf(&b, ", column %d", p.Column)
		}

		b.WriteString(": ")
	}

	if len(p.Path) > 0 {
		b.WriteString(p.Path.String() + ": ")
	}
	if p.Value != "" {
		b.WriteString(Quote(p.Value) + " ")
	}

	b.WriteString(p.Reason)
	return b.String()
}

// Is reports whether target is the problem's Code, so that errors.Is can match a Code.
func (p Problem) Is(target error) bool { return target == p.Code }

// limit is the maximum number of problems listed for a document.
const limit = 100

// Problems are the errors in a document.
type Problems []Problem

// Add appends a problem with the code Invalid. The reason is formatted as by fmt.Sprintf.
func (ps *Problems) Add(path Path, format string, args ...any) {
	*ps = append(*ps, Problem{Code: Invalid, Path: path, Reason: fmt.Sprintf(format, args...)})
}

// Check appends err as a problem at path. It does nothing if err is nil.
func (ps *Problems) Check(path Path, err error) {
	if err != nil {
		ps.Add(path, "%s", err.Error())
	}
}

// Err returns the problems as one error with a line for each, sorted by position. It lists the first 100 problems and
// counts the rest. It returns nil if there are no problems.
func (ps Problems) Err() error {
	sorted := slices.Clone(ps)
	slices.SortStableFunc(sorted, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})

	var errs []error
	for _, p := range sorted[:min(limit, len(sorted))] {
		errs = append(errs, p)
	}

	if more := len(sorted) - limit; more > 0 {
		errs = append(errs, fmt.Errorf("and %d more errors", more))
	}

	return errors.Join(errs...)
}

// Locate combines two lists of problems: those from decoding v, and those from validating the decoded struct. It adds
// the position in the file to each validation problem.
//
// It omits validation problems for values that could not be decoded. For example, a port that "must be a whole number"
// is not also reported as out of range.
func (v *Value) Locate(read, problems Problems) Problems {
	all := slices.Clone(read)
	finder := finder{}
	for _, p := range problems {
		failed := slices.ContainsFunc(read[:min(limit, len(read))], func(r Problem) bool {
			return (r.Code == WrongType || r.Code == Missing) && p.Path.below(r.Path)
		})

		if failed {
			continue
		}

		at := finder.at(v, p.Path)
		p.Line = at.Line
		p.Column = at.Column
		all = append(all, p)
	}

	return all
}

// A finder looks up values by path. It builds an index of each mapping's keys, because a linear search would be slow
// for a mapping with many keys and a problem for each.
type finder map[*Value]map[string]*Value

// at returns the value at a path below v. If that value is missing, it returns the closest parent that exists.
func (f finder) at(v *Value, path Path) *Value {
	for _, name := range path {
		below := f.get(v, name)

		i, ok := index(name)
		if ok && v.Kind == List && i < len(v.Items) {
			below = v.Items[i]
		}

		if below == nil {
			return v
		}

		v = below
	}

	return v
}

func (f finder) get(v *Value, key string) *Value {
	keys := f[v]
	if keys == nil {
		keys = make(map[string]*Value, len(v.Entries))
		for _, e := range slices.Backward(v.Entries) { // backward, so the first of repeated keys wins
			keys[e.Key.Text] = e.Value
		}

		f[v] = keys
	}

	return keys[key]
}
