package appliance

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/core/drift"
)

// notYet is the reason for not comparing a field without a reader.
const notYet = "this version of keel does not read it on a machine"

// A target is one section of the spec, compared with the machine. It has no Plan.
type target struct {
	section  string
	spec     *apispec.Spec
	declared drift.State
	machine  machine
}

// targets returns a target for each section that is declared or readable, in canonical
// order.
func targets(spec *apispec.Spec, m machine) []drift.Target {
	declared := map[string]drift.State{}
	for _, leaf := range spec.Leaves() {
		section := leaf.Path[0]
		declared[section] = append(declared[section], declare(spec.Field(leaf.Path), leaf))
	}
	var all []drift.Target
	for _, section := range apispec.Sections() {
		if len(declared[section]) > 0 || len(readersOf(section)) > 0 {
			all = append(all, &target{section, spec, declared[section], m})
		}
	}
	return all
}

func readersOf(section string) []reader {
	return slices.DeleteFunc(readers(), func(r reader) bool { return !strings.HasPrefix(r.path+".", section+".") })
}

// declare returns a declared leaf with its value, or with the reason why it is not
// compared.
func declare(field apispec.Field, leaf apispec.Leaf) drift.Field {
	to := drift.Field{Path: leaf.Path, Value: leaf.Value}
	if field.Reason == "" && !slices.ContainsFunc(readers(), func(r reader) bool { return r.covers(to.Path) }) {
		field.Reason = notYet
	}
	switch {
	case field.Reason == "":
		return formed(field, to)
	case field.Withhold:
		to.Value = nil
	}
	to.Value = drift.Skip{Value: drift.Canon(to.Value), Reason: field.Reason, Withhold: field.Withhold}
	return to
}

// ID returns the name of the section.
func (t *target) ID() string { return t.section }

// Observe returns both sides in the forms of the field table. Output shows the original
// values, so different spellings are not drift. It fails if the root cannot be opened.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	mine := readersOf(t.section)
	if len(mine) == 0 {
		return t.declared, nil, nil
	}
	found, err := t.machine.readAll(ctx, mine)
	if err != nil {
		return nil, nil, err
	}
	declared = slices.Clone(t.declared)
	for i, r := range mine {
		for _, f := range found[i] {
			if t.wants(f) {
				declared = append(declared, formed(t.spec.Field(f.Path), drift.Field{Path: f.Path, Value: f.wanted}))
			}
		}
		observed = append(observed, t.observe(r, found[i])...)
	}
	return declared, observed, nil
}

// declares reports whether the document declares a value at or below a path.
func (t *target) declares(p drift.Path) bool {
	return slices.ContainsFunc(t.declared, func(d drift.Field) bool { return p.Covers(d.Path) })
}

// wants reports whether the document declares something beside a value that follows from
// others.
func (t *target) wants(r reading) bool {
	return r.wanted != nil && t.declares(r.Path[:len(r.Path)-1])
}

// observe returns the leaves of one reader, and nil for each declared leaf that it does
// not mention.
func (t *target) observe(r reader, found []reading) (observed drift.State) {
	for _, reading := range found {
		if reading.unlisted && !t.declares(reading.Path) && !t.wants(reading) {
			continue
		}
		field, leaf := t.spec.Field(reading.Path), reading.Field
		if reading.secret != "" {
			leaf.Value = drift.NewSecret(nil) // differs from every declared word, and shows none
		}
		if _, unknown := leaf.Value.(drift.Unknown); field.Withhold && !unknown {
			leaf.Value = drift.Skip{Reason: field.Reason, Withhold: true}
		}
		leaf = formed(field, leaf)
		if !isText(leaf.Value) {
			leaf.Value = drift.Unknown{Kind: drift.Malformed, Reason: reading.source + " has a value that is not UTF-8 text"}
		}
		observed = append(observed, leaf)
	}
	for _, leaf := range t.declared {
		mentioned := slices.ContainsFunc(found, func(f reading) bool {
			_, unknown := f.Value.(drift.Unknown)
			return slices.Equal(f.Path, leaf.Path) || unknown && f.Path.Covers(leaf.Path)
		})
		if r.covers(leaf.Path) && !mentioned {
			observed = append(observed, drift.Field{Path: leaf.Path})
		}
	}
	return observed
}

// isText reports whether a text or a list of texts is valid UTF-8. Reading a file replaces
// invalid bytes.
func isText(value any) bool {
	list, _ := value.([]string)
	if s, ok := value.(string); ok {
		list = []string{s}
	}
	return !slices.ContainsFunc(list, func(s string) bool { return !utf8.ValidString(s) || strings.ContainsRune(s, utf8.RuneError) })
}

// formed converts a leaf for comparison and keeps the original for output.
func formed(field apispec.Field, leaf drift.Field) drift.Field {
	leaf.Value = drift.Canon(leaf.Value)
	leaf.Display = leaf.Value
	leaf.Value = field.Comparable(leaf.Value)
	return leaf
}
