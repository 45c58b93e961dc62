// Package explain turns the JSON Schema of a kind into the documentation that keel explain prints. [Parse] returns a
// tree of [Field] values, [Field.Find] looks up a path in the tree, and [Field.Text] formats the page for one field.
package explain

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/cmd/cli/internal/config"
)

// A Field documents one key of a document, or the document itself.
type Field struct {
	Name        string `json:"name"`
	Type        string `json:"type"` // such as "string", "[]object" or "map[string]string"
	Description string `json:"description"`
	Required    bool   `json:"required"`
	Default     any    `json:"default,omitempty"`
	Values      []any  `json:"values,omitempty"` // all valid values, if they can be listed
	// Fields lists the fields below this one, sorted by name. For a list or a map, they are the fields of its items.
	Fields []Field `json:"fields,omitempty"`
}

// Parse returns the documentation of a kind from its JSON Schema.
func Parse(kind string, jsonSchema map[string]any) (Field, error) {
	data, err := json.Marshal(jsonSchema)
	if err != nil {
		return Field{}, err
	}

	var root schema
	if err := json.Unmarshal(data, &root); err != nil {
		return Field{}, err
	}

	return root.field(kind, false), nil
}

// Find returns the field at a path below this field. As in kubectl, a path contains no list indexes or map keys. For
// example, "spec.volumes.name" is the name of any volume.
func (f Field) Find(path []string) (Field, error) {
	parent := f.Name

	for i, name := range path {
		names := f.FieldNames()

		// A name may itself contain dots, as allow.mlock does.
		if index := slices.Index(names, strings.Join(path[i:], ".")); index >= 0 {
			return f.Fields[index], nil
		}

		index := slices.Index(names, name)
		if index < 0 {
			return Field{}, fmt.Errorf("%s has no field %q%s", parent, name, config.Hint(name, names))
		}

		f = f.Fields[index]
		parent += "." + name
	}

	return f, nil
}

// FieldNames returns the names of the fields directly below f.
func (f Field) FieldNames() []string {
	var names []string
	for _, field := range f.Fields {
		names = append(names, field.Name)
	}

	return names
}

// schema holds the keywords of JSON Schema that describe the shape of a value.
type schema struct {
	Type        any    `json:"type"` // a name, or a list of names
	Description string `json:"description"`
	Default     any    `json:"default"`
	Const       any    `json:"const"`
	Enum        []any  `json:"enum"`

	Properties           map[string]schema `json:"properties"`
	Required             []string          `json:"required"`
	PatternProperties    map[string]schema `json:"patternProperties"`
	AdditionalProperties optionalSchema    `json:"additionalProperties"`
	Items                *schema           `json:"items"`

	AnyOf []schema `json:"anyOf"`
	AllOf []schema `json:"allOf"`
	Then  *schema  `json:"then"`
}

// optionalSchema holds a keyword whose value is either a schema or a boolean. The embedded schema is nil for a boolean.
type optionalSchema struct{ *schema }

func (o *optionalSchema) UnmarshalJSON(data []byte) error {
	if data[0] != '{' {
		return nil
	}

	return json.Unmarshal(data, &o.schema)
}

func (s schema) field(name string, required bool) Field {
	return Field{
		Name:        name,
		Type:        s.typeName(),
		Description: s.Description,
		Required:    required,
		Default:     s.Default,
		Values:      s.values(),
		Fields:      s.fields(),
	}
}

// alternatives returns the schemas in anyOf, except for those that only allow null or an empty string. Such a schema
// merely says that the field may be left empty.
func (s schema) alternatives() []schema {
	return slices.DeleteFunc(slices.Clone(s.AnyOf), func(alternative schema) bool {
		onlyEmptyValues := alternative.Enum != nil && alternative.values() == nil

		return alternative.Type == "null" || onlyEmptyValues
	})
}

// mapValue returns the schema of a map's values, or nil if s does not describe a map.
func (s schema) mapValue() *schema {
	for _, value := range s.PatternProperties { // there is at most one
		return &value
	}

	return s.AdditionalProperties.schema
}

func (s schema) fields() []Field {
	if s.Items != nil {
		return s.Items.fields()
	}

	if value := s.mapValue(); value != nil {
		return value.fields()
	}

	var fields []Field
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		fields = append(fields, s.Properties[name].field(name, s.requires(name)))
	}

	for _, alternative := range s.alternatives() {
		fields = append(fields, alternative.fields()...)
	}

	return fields
}

// requires reports whether the JSON Schema s makes key mandatory, either directly or in its "then"
// branch.
func (s schema) requires(key string) bool {
	if s.Required == nil && s.Then != nil {
		return s.Then.requires(key)
	}

	return slices.Contains(s.Required, key)
}

func (s schema) values() []any {
	if alternatives := s.alternatives(); len(alternatives) == 1 {
		return alternatives[0].values()
	}

	if s.Const != nil {
		return []any{s.Const}
	}

	var values []any
	for _, value := range s.Enum {
		if value != nil && value != "" {
			values = append(values, value)
		}
	}

	return values
}

func (s schema) typeName() string {
	if s.Items != nil {
		return "[]" + parenthesize(s.Items.typeName())
	}

	if value := s.mapValue(); value != nil {
		return "map[string]" + parenthesize(value.typeName())
	}

	if names := s.declaredTypes(); len(names) > 0 {
		return strings.Join(names, " | ")
	}

	if values := s.values(); len(values) > 0 {
		return typeOf(values[0])
	}

	if len(s.AllOf) > 0 {
		return s.AllOf[0].typeName()
	}

	var names []string
	for _, alternative := range s.alternatives() {
		if name := alternative.typeName(); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	if len(names) == 0 {
		return "any"
	}

	return strings.Join(names, " | ")
}

// declaredTypes returns the value of the keyword "type", without null.
func (s schema) declaredTypes() []string {
	declared, isList := s.Type.([]any)
	if !isList {
		declared = []any{s.Type}
	}

	var names []string
	for _, item := range declared {
		if name, ok := item.(string); ok && name != "null" {
			names = append(names, name)
		}
	}

	return names
}

func parenthesize(typeName string) string {
	if strings.Contains(typeName, "|") {
		return "(" + typeName + ")"
	}

	return typeName
}

func typeOf(value any) string {
	switch value.(type) {
	case bool:
		return "boolean"
	case float64:
		return "integer" // no enum or const in Keel's schemas contains a fraction
	default:
		return "string"
	}
}
