package jail

import (
	"fmt"
	"reflect"
)

// A FieldDoc documents a field of a Spec.
type FieldDoc struct {
	Path        string // such as "volumes[].size"
	Description string
	Required    bool   // the field is required whenever its enclosing struct is present
	Default     string // empty if there is no default, or if Description explains the default
	Change      Change // the effect of editing the field; empty for a struct whose fields have different effects
	Observed    bool   // the agent compares the field with the actual state of the host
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
