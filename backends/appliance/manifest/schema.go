package manifest

import (
	"reflect"
	"strings"

	"github.com/tlspu/keel/api/document"
)

type schema = map[string]any

// Schema returns the keys and types of a manifest as a JSON Schema. The schema is meant for documentation, not for
// validation: the rules for values appear only as text in the descriptions.
func Schema() map[string]any {
	builder := schemaBuilder{descriptions: descriptions()}

	root := builder.of(reflect.TypeFor[Manifest](), "")
	root["description"] = "A manifest describes what an appliance or an overlay runs. " +
		"Keel derives Monit checks and a firewall from the installed ones."

	return root
}

// alternatives returns the types that the manifest key at path accepts, if it accepts several. For
// example, services.engine is a string or a list of strings. It returns nil for all other keys.
func alternatives(path string) []reflect.Type {
	text := reflect.TypeFor[string]()

	byPath := map[string][]reflect.Type{
		"processes.restart": {text, reflect.TypeFor[RestartLimit]()},
		"options.default":   {text, reflect.TypeFor[int](), reflect.TypeFor[bool]()},
		"services.engine":   {text, reflect.TypeFor[[]string]()},
		"state.replicate":   {text, reflect.TypeFor[replicatedPath]()},
		"web.routes.to":     {text, reflect.TypeFor[routeTarget]()},
	}

	return byPath[path]
}

type schemaBuilder struct {
	descriptions map[string]string
}

// of returns the schema of the value at path, which has the Go type t.
func (b schemaBuilder) of(t reflect.Type, path string) schema {
	if t == reflect.TypeFor[*document.Value]() {
		var forms []schema
		for _, form := range alternatives(path) {
			forms = append(forms, b.of(form, path))
		}

		return schema{"anyOf": forms}
	}

	switch t.Kind() {
	case reflect.Pointer:
		return b.of(t.Elem(), path)
	case reflect.Slice:
		return schema{"type": "array", "items": b.of(t.Elem(), path)}
	case reflect.Map:
		return schema{"type": "object", "additionalProperties": b.of(t.Elem(), path)}
	case reflect.Struct:
		return b.object(t, path)
	case reflect.Bool:
		return schema{"type": "boolean"}
	case reflect.Int:
		return schema{"type": "integer"}
	default:
		return schema{"type": "string"}
	}
}

func (b schemaBuilder) object(t reflect.Type, path string) schema {
	properties := schema{}
	required := []string{}

	for _, field := range reflect.VisibleFields(t) {
		key, options, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if key == "" || field.Type == reflect.TypeFor[document.Refused]() {
			continue
		}

		fieldPath := strings.TrimPrefix(path+"."+key, ".")
		property := b.of(field.Type, fieldPath)
		property["description"] = b.descriptions[fieldPath]
		properties[key] = property

		if options == "" {
			required = append(required, key)
		}
	}

	return schema{"type": "object", "properties": properties, "required": required}
}
