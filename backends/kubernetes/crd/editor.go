package crd

import (
	"maps"
	"strings"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/deploy"
)

type object = map[string]any

// EditorSchema returns a JSON Schema of NodeConfig for use in editors. Unlike the CRD, it also describes the parameters
// of each handler.
func EditorSchema(handlers *plugin.Registry[handler.Handler]) (map[string]any, error) {
	schema, err := loader(deploy.NodeConfigCRD)()
	if err != nil {
		return nil, err
	}

	top := property(schema)
	spec := property(schema, "spec")

	closeObjects(top["spec"].(object))

	top["apiVersion"] = object{"const": v1alpha1.GroupVersion.String()}
	top["kind"] = object{"const": v1alpha1.Kind}
	top["status"] = object{"description": "Written by Keel."}

	definitions := object{}
	var byType []any

	for _, name := range handlers.Names() {
		h, _ := handlers.Lookup(name)

		if described, ok := h.(handler.Describer); ok {
			definitions[name] = paramsSchema(described)
			byType = append(byType, object{
				"if":   object{"properties": object{"type": object{"const": name}}, "required": []string{"type"}},
				"then": object{"properties": object{"params": object{"$ref": "#/definitions/" + name}}},
			})
		}
	}

	for _, resource := range []object{top["spec"].(object), spec["resources"].(object)["items"].(object)} {
		resource["allOf"] = byType
		property(resource)["type"].(object)["enum"] = handlers.Names()
	}

	schema["$schema"] = "http://json-schema.org/draft-07/schema#"
	schema["title"] = v1alpha1.Kind
	schema["required"] = []string{"apiVersion", "kind", "metadata", "spec"}
	schema["definitions"] = definitions
	delete(schema, "x-kubernetes-validations")

	return schema, nil
}

// property follows a path of field names into a schema, and returns the "properties" map that it finds there. An empty
// path selects the top level.
func property(schema object, path ...string) object {
	properties := schema["properties"].(object)
	if len(path) == 0 {
		return properties
	}

	return property(properties[path[0]].(object), path[1:]...)
}

// closeObjects modifies a schema recursively so that it rejects unknown keys, as Keel does. It also removes the
// x-kubernetes-* extensions, which only an API server understands.
func closeObjects(schema object) {
	maps.DeleteFunc(schema, func(key string, _ any) bool { return strings.HasPrefix(key, "x-kubernetes-") })

	if items, ok := schema["items"].(object); ok {
		closeObjects(items)
	}

	if properties, ok := schema["properties"].(object); ok {
		schema["additionalProperties"] = false

		for _, inner := range properties {
			closeObjects(inner.(object))
		}
	}
}

func paramsSchema(h handler.Describer) object {
	properties := object{}
	required := []string{}

	for _, p := range h.Params() {
		schema := valueSchema(p.Kind)
		schema["description"] = p.Help

		if p.Default != "" {
			schema["default"] = p.Default
		}
		if p.Required {
			required = append(required, p.Name)
		}

		properties[p.Name] = schema
	}

	return object{"type": "object", "properties": properties, "required": required, "additionalProperties": false}
}

// valueSchema returns the schema for a parameter with the given handler.Param.Kind. A template is accepted in place of
// any value.
func valueSchema(kind string) object {
	template := object{"type": "string", "pattern": `\{\{`}
	values, isEnum := strings.CutPrefix(kind, "enum:")

	switch {
	case isEnum:
		return object{"anyOf": []any{object{"enum": enumValues(strings.Split(values, "|"))}, template}}
	case kind == "bool":
		return object{"anyOf": []any{object{"enum": enumValues([]string{"true", "false"})}, template}}
	case kind == "list", kind == "text", kind == "string":
		return object{"type": []string{"string", "array", "boolean"}, "items": object{"type": "string"}}
	default:
		return object{"type": "string"}
	}
}

// enumValues returns the values of an enum. For the words "true" and "false", it includes both the string and the
// boolean.
func enumValues(words []string) (values []any) {
	for _, word := range words {
		if word == "true" || word == "false" {
			values = append(values, word == "true")
		}

		values = append(values, word)
	}

	return values
}
