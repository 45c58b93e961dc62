package appliance

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// schema is a JSON Schema.
type schema = map[string]any

// Schema returns the JSON Schema of instance specs. The schema describes every field and expresses most rules. Rules
// that involve several fields are checked only by [Spec.Validate].
func Schema() map[string]any {
	s := tree().schema(descriptions())
	s["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	s["title"] = "Keel instance spec"
	s["description"] = "An instance spec describes one appliance: a Debian system for a single application."

	return s
}

// JSONSchema returns Schema as indented JSON.
func JSONSchema() ([]byte, error) {
	return json.MarshalIndent(Schema(), "", "  ")
}

func (n *node) schema(descriptions map[string]string) schema {
	k := n.kind
	switch {
	case k.records:
		return schema{"type": "array", "items": n.get("*").schema(descriptions)}
	case k.item != nil && k.nonEmpty:
		return schema{"type": "array", "items": k.item.schema, "minItems": 1}
	case k.item != nil:
		return schema{"type": "array", "items": k.item.schema}
	case k.check != nil:
		return maps.Clone(k.schema)
	default:
		return n.objectSchema(descriptions)
	}
}

// objectSchema returns the JSON Schema of a mapping. A child named "*" stands for any key.
func (n *node) objectSchema(descriptions map[string]string) schema {
	object := schema{"type": "object", "additionalProperties": false}
	properties := schema{}
	var required []string

	for _, name := range n.names {
		child := n.children[name]
		value := child.schema(descriptions)

		if child.kind.required != "" {
			required = append(required, name)
		} else if len(value) > 0 {
			value = orNull(value)
		}

		if child.kind.defaultValue != nil {
			value["default"] = child.kind.defaultValue
		}

		if old := child.kind.deprecatedName; old != "" {
			alias := maps.Clone(value)
			alias["deprecated"] = true
			alias["description"] = "A deprecated name for " + name + "."
			properties[old] = alias
		}

		switch {
		case name != "*":
			value["description"] = descriptions[strings.Join(child.path, ".")]
			properties[name] = value
		case child.kind.name != nil:
			pattern := child.kind.name.schema["pattern"].(string)
			object["patternProperties"] = schema{pattern: value}
		default:
			object["additionalProperties"] = value
		}
	}

	if len(properties) > 0 {
		object["properties"] = properties
	}
	if len(required) > 0 {
		object["required"] = required
	}

	return object
}

// orNull changes s to accept null as well, and returns s. In a spec, null is the same as omitting the field.
func orNull(s schema) schema {
	switch {
	case s["enum"] != nil:
		words := []any{nil}
		for _, word := range s["enum"].([]string) {
			words = append(words, word)
		}

		s["enum"] = words
	case s["anyOf"] != nil:
		s["anyOf"] = append(slices.Clone(s["anyOf"].([]schema)), schema{"type": "null"})
	case s["required"] != nil: // an empty mapping is also the same as omitting it, so it needs no keys
		s["then"] = schema{"required": s["required"]}
		s["if"] = schema{"minProperties": 1, "type": "object"}
		delete(s, "required")
		fallthrough
	case s["type"] != nil:
		s["type"] = []any{s["type"], "null"}
	}

	return s
}
