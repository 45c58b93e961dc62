package appliance

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// schema is a JSON Schema.
type schema = map[string]any

// Schema returns the JSON Schema of instance documents. It has every field with its description,
// and most rules; Validate also checks rules between fields.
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
	}

	s := schema{"type": "object", "additionalProperties": false}
	keys := schema{}
	missing := []string{}

	for _, name := range n.names {
		sub := n.children[name]
		value := sub.schema(descriptions)
		if sub.kind.required != "" {
			missing = append(missing, name)
		} else if len(value) > 0 {
			value = orNull(value)
		}

		if name != "*" {
			value["description"] = descriptions[strings.Join(sub.path, ".")]
		}
		if sub.kind.defaultValue != nil {
			value["default"] = sub.kind.defaultValue
		}

		if old := sub.kind.deprecatedName; old != "" {
			keys[old] = maps.Clone(value)
			keys[old].(schema)["deprecated"] = true
			keys[old].(schema)["description"] = "A deprecated name for " + name + "."
		}

		if name != "*" {
			keys[name] = value
		} else if sub.kind.name != nil {
			s["patternProperties"] = schema{sub.kind.name.schema["pattern"].(string): value}
		} else {
			s["additionalProperties"] = value
		}
	}

	if len(keys) > 0 {
		s["properties"] = keys
	}
	if len(missing) > 0 {
		s["required"] = missing
	}

	return s
}

// orNull returns a schema that also accepts null, which declares nothing.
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
	case s["required"] != nil: // an empty mapping declares nothing either
		s["then"] = schema{"required": s["required"]}
		s["if"] = schema{"minProperties": 1, "type": "object"}
		delete(s, "required")
		fallthrough
	case s["type"] != nil:
		s["type"] = []any{s["type"], "null"}
	}

	return s
}
