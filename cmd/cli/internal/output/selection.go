package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/drift"
)

// Selection says which fields of a comparison count. The others are not compared.
type Selection struct {
	Only   []string `flag:"only" usage:"compare only this field, and those below it; may be repeated"`
	Ignore []string `flag:"ignore" usage:"do not compare this field, nor those below it; may be repeated"`
}

// Apply returns the result with a reason in place of each verdict that does not count.
func (s Selection) Apply(r drift.Result) drift.Result {
	r.Before = slices.Clone(r.Before)
	for i, f := range r.Before {
		name := fieldName(r.Target, f.Path)
		if f.Verdict != drift.NotCompared && (len(s.Only) > 0 && !within(name, s.Only) || within(name, s.Ignore)) {
			r.Before[i] = drift.Finding{Path: f.Path, Verdict: drift.NotCompared, Declared: f.Declared, Observed: f.Observed, Reason: "ignored by the caller"}
		}
	}
	return r
}

// Validate returns an error if no field matches a prefix in --only: the exit code would say
// nothing about the field that is meant.
func (s Selection) Validate(c *Comparison) error {
	if len(c.codes) > 0 {
		return nil // the field may be in a document that failed
	}
	for _, prefix := range s.Only {
		if !slices.ContainsFunc(c.fields, func(f field) bool { return within(f.Field, []string{prefix}) }) {
			return fmt.Errorf("--only: no field is called %s or below it: the names are those in the output", prefix)
		}
	}
	return nil
}

func within(name string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name+".", p+".") })
}
