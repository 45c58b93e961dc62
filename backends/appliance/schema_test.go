package appliance

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/test/support/golden"
)

const schemaFile = "../../docs/reference/instance.schema.json"

func TestJSONSchema_isFresh(t *testing.T) {
	made, err := apispec.JSONSchema()
	if err != nil {
		t.Fatal(err)
	}

	golden.Check(t, schemaFile, string(made))
}

// TestJSONSchema_agrees gives the documents of the parser's tests to the JSON Schema. It
// rejects those with a problem that is not marked "~", and no others.
func TestJSONSchema_agrees(t *testing.T) {
	compiler := jsonschema.NewCompiler()
	compiler.AssertFormat()
	schema, err := compiler.Compile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}
	for text, problems := range examples(t) {
		valid := true
		for _, p := range problems {
			valid = valid && strings.HasPrefix(p, "~")
		}
		v, err := document.ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		plain, err := json.Marshal(v.Plain())
		if err != nil {
			t.Fatal(err)
		}
		instance, err := jsonschema.UnmarshalJSON(bytes.NewReader(plain))
		if err != nil {
			t.Fatal(err)
		}
		if err := schema.Validate(instance); (err == nil) != valid {
			t.Errorf("%s\nproblems of the parser: %q\nof the schema: %v", text, problems, err)
		}
	}
}

// examples returns the documents of the parser's tests with their problems. Those that a
// JSON Schema does not find begin with "~".
func examples(t *testing.T) map[string][]string {
	t.Helper()
	data, err := os.ReadFile("../../api/appliance/testdata/rules.txt")
	if err != nil {
		t.Fatal(err)
	}
	all := map[string][]string{}
	for line := range strings.SplitSeq(strings.ReplaceAll(string(data), "\n\t", "\t"), "\n") {
		if parts := strings.Split(line, "\t"); strings.HasPrefix(line, "{") {
			all["{version: 1, "+parts[0][1:]] = parts[1:]
		}
	}
	return all
}
