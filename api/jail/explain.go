package jail

import (
	"fmt"
	"reflect"
)

// A FieldDoc documents a field of a Spec.
type FieldDoc struct {
	Path        string // such as "volumes[].size"
	Description string
	Required    bool   // in the struct that contains it
	Default     string // empty: none, or Description explains it
	Change      Change // empty for a struct whose fields differ in that
	Observed    bool   // the agent compares it with the host
}

// SpecFields returns the documentation of all fields of a Spec. A field comes before the fields nested in it.
func SpecFields() []FieldDoc { return fieldDocs("", reflect.TypeFor[Spec](), "") }

func fieldDocs(prefix string, t reflect.Type, parent Change) []FieldDoc {
	var all []FieldDoc
	for _, m := range members(t, parent) {
		doc := FieldDoc{
			Path:        prefix + m.Key,
			Description: m.Description,
			Required:    m.required,
			Change:      m.Change,
			Observed:    m.Observed,
		}

		if m.isList() {
			doc.Path += "[]"
		}
		if m.Default != nil {
			doc.Default = fmt.Sprint(m.Default)
		}

		all = append(all, doc)
		if nested := m.nested(); nested != nil {
			all = append(all, fieldDocs(doc.Path+".", nested, m.Change)...)
		}
	}

	return all
}
