package jail

import (
	"maps"
	"math"
	"reflect"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A Schema is a JSON Schema.
type Schema = map[string]any

// Schemas returns the JSON Schema of each kind. They have every field and most rules;
// Validate also compares fields, and computes limits of quantities and networks.
func Schemas() map[string]Schema {
	all := map[string]Schema{}
	for kind, of := range map[string]reflect.Type{
		Kind: reflect.TypeFor[Jail](), ServiceKind: reflect.TypeFor[Service](), IngressKind: reflect.TypeFor[Ingress](),
	} {
		values := values()
		values["kind"] = Schema{"const": kind}
		s := object(of, values)
		s["$schema"], s["title"] = "https://json-schema.org/draft/2020-12/schema", "kind: "+kind
		all[kind] = s
	}
	return all
}

// object returns the schema of a struct. values has those of other types by key.
func object(t reflect.Type, values map[string]Schema) Schema {
	properties, required := Schema{}, []string{}
	for i := range t.NumField() {
		f := t.Field(i)
		name, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		var value Schema
		switch {
		case f.Type == reflect.TypeFor[document.Refused]():
			continue
		case f.Type.Kind() == reflect.Struct:
			value = object(f.Type, values)
		case values[t.Name()+"."+name] != nil:
			value = values[t.Name()+"."+name]
		case f.Type.Kind() == reflect.Pointer && f.Type.Elem().Kind() == reflect.Struct:
			value = object(f.Type.Elem(), values)
		case f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct:
			value = Schema{"type": "array", "items": object(f.Type.Elem(), values)}
		default:
			value = maps.Clone(values[name])
		}
		if option == "" {
			required = append(required, name)
		} else if f.Type.Kind() == reflect.String {
			value = Schema{"anyOf": []Schema{value, {"enum": []any{nil, ""}}}}
		} else {
			value = Schema{"anyOf": []Schema{value, {"type": "null"}}}
		}
		properties[name] = value
	}
	s := Schema{"type": "object", "additionalProperties": false, "properties": properties, "required": required}
	has := func(key string, value Schema) Schema {
		return Schema{"required": []string{key}, "properties": Schema{key: value}}
	}
	switch t {
	case reflect.TypeFor[ServiceSpec]():
		template := properties["template"].(Schema)["properties"].(Schema)
		network := template["network"].(Schema)["anyOf"].([]Schema)[0]
		delete(network["properties"].(Schema), "address")
	case reflect.TypeFor[Spec]():
		s["if"], s["then"] = has("image", matching(`base/.*`)), has("command", Schema{"type": "array", "minItems": 1})
	case reflect.TypeFor[TLS]():
		set := Schema{"type": "string", "minLength": 1}
		s["oneOf"] = []Schema{has("email", set), {"allOf": []Schema{has("certificate", set), has("key", set)}}}
	case reflect.TypeFor[Volume]():
		s["oneOf"] = []Schema{has("size", values["size"]), has("hostPath", values["hostPath"])}
	}
	return s
}

// values returns the schema of each key with a single value or a list of strings.
func values() map[string]Schema {
	const (
		label   = `[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?`
		host    = `[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?`
		octet   = `(0|[1-9][0-9]?|1[0-9][0-9]|2[0-4][0-9]|25[0-5])`
		first   = `([1-9]|[1-9][0-9]|1[01][0-9]|12[0-689]|1[3-9][0-9]|2[01][0-9]|22[0-3])`
		bits    = `([0-9]|[12][0-9]|3[0-2])`
		decimal = `([0-9]|[1-9][0-9]+)`
		dotted  = `(\.{0,2}[%-]|\.{3})[.%-]*` // a part of a path, but not . and ..
	)
	part := func(characters string) string { return strings.ReplaceAll(dotted, "%", characters) }
	port, boolean := Schema{"type": "integer", "minimum": 1, "maximum": 65535}, Schema{"const": true}
	size := Schema{"anyOf": []Schema{{"type": "integer", "minimum": 1, "maximum": math.MaxInt64}, matching(`[1-9][0-9]*([KMGTkmgt]i?)?`)}}
	text, flag, absolute := Schema{"type": "string"}, Schema{"type": "boolean"}, matching(`/.*`)
	list, count := Schema{"type": "array", "items": text}, Schema{"type": "integer", "minimum": 0, "maximum": maxProbeValue}
	hostName := matching(`(\*\.)?` + host + `(\.` + host + `)+`)
	allowed := Schema{}
	for key, pattern := range parameters() {
		allowed[key] = matching(pattern)
	}
	return map[string]Schema{
		"apiVersion": {"const": APIVersion},
		"name":       matching(label),
		"service":    matching(label),
		"image":      {"anyOf": []Schema{matching(`base(/` + part("A-Za-z0-9") + `)+`), {"allOf": []Schema{matching(referencePattern), {"not": matching(`base/.*`)}}}}},
		"labels":     {"type": "object", "additionalProperties": text},
		"parameters": {"type": "object", "additionalProperties": false, "properties": allowed},
		"args":       list, "ExecAction.command": list, "nameservers": list, "searches": list,
		"EnvVar.name": matching(envPattern),
		"value":       text, "content": text, "hostIP": text,
		"user": matching(userPattern), "owner": matching(userPattern),
		"workingDir": absolute, "path": absolute, "hostPath": absolute,
		"mode":      matching(`0*[0-7]{1,3}`),
		"sensitive": flag, "readOnly": flag,
		"containerPort": port, "hostPort": port,
		"protocol":            {"enum": []string{"TCP", "UDP"}},
		"pids":                {"type": "integer", "minimum": minPIDs, "maximum": maxPIDs},
		"ephemeral-storage":   size,
		"initialDelaySeconds": count, "periodSeconds": count, "timeoutSeconds": count, "failureThreshold": count,
		"command": {
			"type": "array", "items": matching(`[^\x00]*`), "prefixItems": []Schema{matching(`/[^\x00]*`)},
		},
		"vnet":            boolean,
		"bridge":          matching(`(keel[0-9]{1,4})?`),
		"address":         matching(first + `(\.` + octet + `){3}/` + bits),
		"cpu":             {"anyOf": []Schema{{"type": "number", "minimum": minCores, "maximum": maxCores}, matching(`[+]?(` + decimal + `(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?`)}},
		"memory":          size,
		"size":            size,
		"restartPolicy":   {"enum": []RestartPolicy{Always, OnFailure, Never}},
		"stopGracePeriod": {"anyOf": []Schema{{"const": 0}, matching(`0|([0-9]+(ms|s|m|h))*`)}},
		"mountPath":       {"allOf": []Schema{matching(`(/` + part("A-Za-z0-9_") + `)+`), {"not": matching(`/dev(/.*)?`)}}},
		"updateStrategy":  {"const": RollingUpdate},
		"replicas":        {"type": "integer", "minimum": 0, "maximum": maxReplicas},
		"port":            port,
		"host":            hostName,
		"aliases":         {"type": "array", "items": hostName, "uniqueItems": true, "maxItems": maxHosts - 1},
		"prefix":          matching(prefixPattern),
		"node":            matching(label),
		"certificate":     text, "key": text,
		"email": matching(`[^@\s]+@[^@\s]*\.[^@\s]*`),
	}
}

// matching returns the schema of a string that matches a whole regular expression.
func matching(expression string) Schema {
	return Schema{"type": "string", "pattern": "^(" + expression + ")$"}
}
