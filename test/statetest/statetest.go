// Package statetest checks stored records against the state directories in test/fixtures/state,
// which every later build must load.
//
// A directory there is named OWNER/GENERATION and mirrors the root of a host. Its files are never
// edited. When a record changes, create the next generation as an empty directory, and run the
// tests with KEEL_WRITE_STATE=1: the record is then written there by the real code.
package statetest

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/statefile/codec"
)

// Newer is a record of a format that no build knows.
const Newer = `{"formatVersion":999,"later":true}`

// Check verifies the record at path in the state of an owner such as "node-agent":
//
//   - Every field of T has an explicit key, and example sets it.
//   - Saving example gives the newest checked-in record.
//   - Every checked-in record loads, and saving it again loses nothing.
func Check[T any](t *testing.T, owner, path string, format statefile.Format, example T) {
	t.Helper()

	encoded, err := format.Encode(example)
	must(t, err)

	for _, problem := range unstoredFields(reflect.TypeFor[T](), []any{parse(t, encoded)}) {
		t.Errorf("%s: %s", path, problem)
	}

	files := Files(t, owner, path)
	if !isNewest(t, files, encoded) && os.Getenv("KEEL_WRITE_STATE") != "" {
		create(t, owner, path, format, example)
		files = Files(t, owner, path)
	}

	if !isNewest(t, files, encoded) {
		t.Errorf("%s of %s is not stored as its newest checked-in record; if that is intended, "+
			"see package statetest. It is now:\n%s", path, owner, encoded)
	}

	for _, file := range files {
		checkLoads[T](t, file, format)
	}
}

// Files returns the checked-in copies of a record, oldest first.
func Files(t *testing.T, owner, path string) []string {
	t.Helper()

	files, err := filepath.Glob(filepath.Join(fixtures(t), owner, "*", path))
	must(t, err)

	return files
}

// Install copies the first generation of an owner's state below root.
func Install(t *testing.T, owner, root string) {
	t.Helper()

	must(t, os.CopyFS(root, os.DirFS(filepath.Join(fixtures(t), owner, "01"))))
}

// PutNewer writes Newer to a file. When the test ends, it checks that the file is untouched.
func PutNewer(t *testing.T, file string) {
	t.Helper()

	must(t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(t, os.WriteFile(file, []byte(Newer), 0o600))

	t.Cleanup(func() {
		if content, err := os.ReadFile(file); string(content) != Newer {
			t.Errorf("the newer record was touched: %q, %v", content, err)
		}
	})
}

// ExpectNewer checks that err tells an operator about a newer record.
func ExpectNewer(t *testing.T, err error) {
	t.Helper()

	if !strings.Contains(fmt.Sprint(err), "was written by a newer Keel") {
		t.Errorf("got %v, want an error about a newer format", err)
	}
}

func fixtures(t *testing.T) string {
	t.Helper()

	dir, err := os.Getwd()
	must(t, err)

	for ; dir != "/"; dir = filepath.Dir(dir) {
		found := filepath.Join(dir, "test", "fixtures", "state")
		if _, err := os.Stat(found); err == nil {
			return found
		}
	}

	t.Fatal("the test does not run in the repository")

	return ""
}

func isNewest(t *testing.T, files []string, encoded []byte) bool {
	t.Helper()

	if len(files) == 0 {
		return false
	}

	newest, err := os.ReadFile(files[len(files)-1])
	must(t, err)

	return reflect.DeepEqual(parse(t, newest), parse(t, encoded))
}

// create writes a record to the newest generation, unless that has it already.
func create(t *testing.T, owner, path string, format statefile.Format, record any) {
	t.Helper()

	generations := Files(t, owner, "")
	if len(generations) == 0 {
		t.Fatalf("create the directory test/fixtures/state/%s/01 first", owner)
	}

	tree, err := host.OpenTree(generations[len(generations)-1])

	must(t, err)
	defer func() { must(t, tree.Close()) }()

	if _, err := tree.Lstat(path); !host.IsMissing(err) {
		t.Fatalf("%s is never edited: create the next generation of %s first", path, owner)
	}

	must(t, format.Save(t.Context(), tree.Own(), path, record, host.Attr{Parents: 0o755}))
}

func checkLoads[T any](t *testing.T, file string, format statefile.Format) {
	t.Helper()

	data, err := os.ReadFile(file)
	must(t, err)

	var record T
	must(t, format.Decode(file, data, &record))

	encoded, err := format.Encode(record)
	must(t, err)

	stored := parse(t, data)
	saved := parse(t, encoded)

	// A migration to another version may move values, and needs a test of its own.
	if stored[codec.VersionKey] != saved[codec.VersionKey] {
		return
	}

	if diff := cmp.Diff(any(stored), withoutAddedKeys(saved, stored)); diff != "" {
		t.Errorf("%s loses data when it is loaded and saved (-stored +saved):\n%s", file, diff)
	}
}

// withoutAddedKeys returns saved without the keys that stored lacks, at any depth.
func withoutAddedKeys(saved, stored any) any {
	switch saved := saved.(type) {
	case map[string]any:
		storedObject, _ := stored.(map[string]any)

		kept := map[string]any{}
		for key, value := range storedObject {
			kept[key] = withoutAddedKeys(saved[key], value)
		}

		return kept
	case []any:
		storedList, _ := stored.([]any)

		kept := slices.Clone(saved)
		for i := range min(len(saved), len(storedList)) {
			kept[i] = withoutAddedKeys(saved[i], storedList[i])
		}

		return kept
	default:
		return saved
	}
}

// unstoredFields describes the fields of t, at any depth, that have no explicit key or are empty in
// all values, which are decoded JSON.
func unstoredFields(t reflect.Type, values []any) []string {
	pointer := reflect.PointerTo(t)
	isJSON := pointer.Implements(reflect.TypeFor[json.Marshaler]())
	isText := pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())

	if isJSON || isText { // it encodes itself
		return nil
	}

	switch t.Kind() {
	case reflect.Pointer:
		return unstoredFields(t.Elem(), values)
	case reflect.Slice, reflect.Map:
		return unstoredFields(t.Elem(), elements(values))
	case reflect.Struct:
		var problems []string
		for field := range t.Fields() {
			problems = append(problems, unstoredField(t, field, values)...)
		}

		return problems
	default:
		return nil
	}
}

func unstoredField(parent reflect.Type, field reflect.StructField, objects []any) []string {
	key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	name := parent.Name() + "." + field.Name

	switch {
	case field.Anonymous && key == "":
		return unstoredFields(field.Type, objects)
	case !field.IsExported(), key == "-":
		return nil
	case key == "":
		return []string{name + " has no explicit JSON key"}
	}

	var values []any
	for _, object := range objects {
		members, _ := object.(map[string]any)
		if value := members[key]; value != nil && !reflect.ValueOf(value).IsZero() {
			values = append(values, value)
		}
	}

	if len(values) == 0 {
		return []string{name + " is not set in the example"}
	}

	return unstoredFields(field.Type, values)
}

// elements returns the items of all lists and the values of all maps.
func elements(collections []any) []any {
	var all []any

	for _, collection := range collections {
		switch collection := collection.(type) {
		case []any:
			all = append(all, collection...)
		case map[string]any:
			all = slices.AppendSeq(all, maps.Values(collection))
		}
	}

	return all
}

func parse(t *testing.T, data []byte) map[string]any {
	t.Helper()

	var object map[string]any
	must(t, json.Unmarshal(data, &object))

	return object
}

func must(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}
