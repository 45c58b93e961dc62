package all

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/kubernetes/crd"
	"github.com/tlspu/keel/test/support/golden"
)

const schemaFile = "../../docs/reference/nodeconfig.schema.json"

func TestNodeConfigSchema_isFresh(t *testing.T) {
	schema, err := crd.EditorSchema(handlers())
	if err != nil {
		t.Fatal(err)
	}

	made, err := json.MarshalIndent(schema, "", "  ")
	if err != nil {
		t.Fatal(err)
	}

	golden.Check(t, schemaFile, string(made))
}

func TestNodeConfigSchema_knowsTheParameters(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}

	check := func(text []byte) error {
		documents, err := document.Read(text)
		if err != nil {
			t.Fatal(err)
		}

		for _, d := range documents {
			if d.Get("kind").Text != "NodeConfig" {
				continue
			}

			encoded, _ := json.Marshal(d.Plain())
			value, _ := jsonschema.UnmarshalJSON(bytes.NewReader(encoded))

			if err := schema.Validate(value); err != nil {
				return err
			}
		}

		return nil
	}

	samples, _ := filepath.Glob("../../deploy/kubernetes/samples/*.yaml")
	recipes, _ := filepath.Glob("../../deploy/kubernetes/samples/recipes/*.yaml")

	for _, file := range append(samples, recipes...) {
		text, _ := os.ReadFile(file)
		if err := check(text); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}

	for spec, valid := range map[string]bool{
		`{type: package, params: {names: [curl, jq], hold: true}}`:       true,
		`{type: service, params: {unit: a, active: "{{ .Item }}"}}`:      true,
		`{type: package, params: {nmaes: curl}}`:                         false,
		`{type: package, params: {name: curl, ensure: installed}}`:       false,
		`{resources: [{type: file, params: {path: /a, mode: 0644}}]}`:    false,
		`{resources: [{type: file, params: {content: a}}]}`:              false,
		`{resources: [{type: flie, params: {path: /a}}]}`:                false,
		`{type: file, params: {path: /a, content: a}, service: [nginx]}`: false,
	} {
		err := check([]byte("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec: " + spec))
		if (err == nil) != valid {
			t.Errorf("%s: got %v", spec, err)
		}
	}
}
