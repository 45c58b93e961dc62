package manager_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/golden"
)

func schemaFile(kind string) string {
	return "../../../docs/reference/" + strings.ToLower(kind) + ".schema.json"
}

func TestSchemas_areFresh(t *testing.T) {
	schemas := apijail.Schemas()
	schemas[apijail.ExtensionKey] = apijail.ExtensionSchema()

	for kind, schema := range schemas {
		made, err := json.MarshalIndent(schema, "", "  ")
		if err != nil {
			t.Fatal(err)
		}

		golden.Check(t, schemaFile(kind), string(made))
	}
}

// beyond lists the errors of the parser that a JSON Schema cannot find.
var beyond = []string{
	"must be at least 8M",
	"is reserved for the jail that serves Ingresses",
	"is the network's own address", "is the broadcast address", "is the gateway", "a prefix length that is too short",
	"must be at least 0.01 cores", "must be at most 65536 cores", "is not a decimal number of cores", // in a string
	"is too large",
	"is empty: for no limit",
	"must be a duration from 0s to 1h",
	"is the name of spec.", "would hide spec.",
	"is longer than 58 characters", "is too long: the volume of a replica",
	"must be a full host name of at most 253",
}

// TestSchemas_agreeWithTheParser changes each value of the examples on the page to many
// others, and removes it. The schema accepts exactly what the parser accepts.
func TestSchemas_agreeWithTheParser(t *testing.T) {
	found := map[string]bool{}
	for _, example := range examples(t) {
		document := example.Plain().(map[string]any)
		kind := document["kind"].(string)
		schema, err := jsonschema.NewCompiler().Compile(schemaFile(kind))
		if err != nil {
			t.Fatal(err)
		}
		change(document, func() {
			text, err := json.Marshal(document)
			if err != nil {
				t.Fatal(err)
			}
			instance, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
			if err != nil {
				t.Fatal(err)
			}
			bySchema, byParser := schema.Validate(instance), readAs(t, kind, text)
			if (bySchema == nil) == (byParser == nil) {
				return
			}
			for line := range strings.SplitSeq(fmt.Sprint(byParser), "\n") {
				i := slices.IndexFunc(beyond, func(rule string) bool { return strings.Contains(line, rule) })
				if i < 0 || bySchema != nil {
					t.Fatalf("%s\nparser: %v\nschema: %v", text, byParser, bySchema)
				}
				found[beyond[i]] = true
			}
		})
	}
	for _, rule := range beyond {
		if !found[rule] {
			t.Errorf("no document shows that a JSON Schema cannot find %q", rule)
		}
	}
}

// change calls each after every change of one value in v, and restores the value.
func change(v any, each func()) {
	switch v := v.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			old := v[key]
			change(old, each)
			others := hostile(old)
			if list, ok := old.([]any); ok {
				others = append(others, slices.Concat(list, list))
			}
			for _, v[key] = range others {
				each()
			}
			delete(v, key)
			each()
			v[key] = old
		}
		v["other"] = 1
		each()
		delete(v, "other")
	case []any:
		for i, old := range v {
			change(old, each)
			for _, v[i] = range hostile(old) {
				each()
			}
			v[i] = old
		}
	}
}

// hostile returns invalid replacements for old. Strings get many, and a list or a mapping only
// one.
func hostile(old any) []any {
	values := []any{
		nil, true, false, -1, 0, 0.001, 0.5, 1, 65535, 65536, 65537, 10001, 1e30, 1 << 62, []any{}, []any{"/bin/x", "-d"}, []any{"x"}, map[string]any{},
		strings.Repeat("a", 60), strings.Repeat("a", 64), strings.Repeat("a.", 127) + "a", strings.Repeat("9", 20),
	}
	switch old.(type) {
	case map[string]any, []any:
		return values
	}
	for text := range strings.SplitSeq(`||a|-a|a-|A|a_b|a.b|A.b|a..b|.|..|...|a b|a\x00b|ingress|example.net.|*.example.net|a@b.c|a@b|@b.c|a@b@c.d|a b@c.d
|0|1|010|+2|+010|-1|0.5|.5|5.|.|1e1|1e999|1e|0x10|Inf|NaN|70000|768M|768m|0M|1T|1Mi|M|1.5G|9007199254740992K|5s|1m30s|1.5s|200ms|5m|s|-1s|+1s|5us|.5s|1h|3 s
|10.0.0.5/24|10.0.0.5|10.0.0.5/33|10.0.0.5/024|10.0.0.05/24|10.0.0.256/24|10.0.0.0/24|10.0.0.1/24|10.0.0.255/24|10.0.0.5/0|10.0.0.5/32|0.0.0.5/24
|127.0.0.5/8|126.0.0.5/8|128.0.0.5/8|223.0.0.5/24|224.0.0.5/24|2001:db8::5/64|::ffff:10.0.0.5/120|keel0|keel|keel1234|keel12345|bridge0
|base|base/|base/x|base/x/y|base//x|base/x/|base/.|base/..|base/...|base/.x|base/..x|base/x..|base/X|base/x@y|Always|OnFailure|Never|always
|/|/a|/a/|//a|/a/../b|/a/./b|/a/...|/a/.b|/dev|/dev/x|/devx|/a/dev|/A_b-c.d|/a b|/ä|a/b|keel/v1|keel/v2|Jail|Service|Ingress`, "|") {
		values = append(values, strings.ReplaceAll(strings.TrimSpace(text), `\x00`, "\x00"))
	}
	return values
}
