package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/drift"
)

// Selection holds the --only and --ignore filters.
type Selection struct {
	Only   []string `flag:"only" usage:"limit the command to this field and its children; may be repeated"`
	Ignore []string `flag:"ignore" usage:"skip this field and its children; may be repeated"`
}

// Apply marks the fields that the filters exclude as not compared.
func (s Selection) Apply(r drift.Result) drift.Result {
	if len(s.Only)+len(s.Ignore) == 0 {
		return r
	}

	r.Before = slices.Clone(r.Before)
	for i, f := range r.Before {
		if f.Verdict != drift.NotCompared && s.excludes(fieldName(r.Target, f.Path)) {
			r.Before[i] = drift.Finding{
				Path:     f.Path,
				Verdict:  drift.NotCompared,
				Declared: f.Declared,
				Observed: f.Observed,
				Reason:   "ignored by the caller",
			}
		}
	}

	return r
}

func (s Selection) excludes(name string) bool {
	selected := len(s.Only) == 0 || within(name, s.Only)

	return !selected || within(name, s.Ignore)
}

// Validate returns an error if an --only prefix matches no field, so that a typo cannot
// pass as success.
func (s Selection) Validate(c *Comparison) error {
	if len(c.codes) > 0 {
		return nil // the field may be in a document that failed
	}

	for _, prefix := range s.Only {
		if !slices.ContainsFunc(c.fields, func(f *field) bool { return within(f.Field, []string{prefix}) }) {
			return fmt.Errorf("--only: no field matches %s: use a name from the diff output", prefix)
		}
	}

	return nil
}

func within(name string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name+".", p+".") })
}
