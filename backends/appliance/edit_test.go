package appliance

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// TestCompare_oneEditOneDriftEverywhere edits each field of the table once, in a document
// that inspect wrote from a host of the fixtures. Exactly that field drifts.
func TestCompare_oneEditOneDriftEverywhere(t *testing.T) {
	roots, err := filepath.Glob("../../test/fixtures/diff/*/root")
	if err != nil {
		t.Fatal(err)
	}
	edited := map[string]bool{}
	for _, root := range roots {
		root, err := filepath.Abs(root)
		if err != nil {
			t.Fatal(err)
		}
		_, text, _ := runInspect(t, inspectSettings{Root: root})
		spec := appliancetest.ParseSpec(t, text)
		for i, entry := range spec.Entries() {
			field := spec.Field(entry.Path)
			if field.Reason != "" || edited[field.Path] || field.Path == "firewall.enabled" { // reported as derived.firewall
				continue
			}
			edited[field.Path] = true
			fields := slices.Clone(spec.Entries())
			fields[i].Value = edit(entry.Value)
			if got := drifted(t, fields, root); len(got) != 1 || got[0] != drift.Path(entry.Path).String() {
				t.Errorf("%s: %v was edited to %v, and %q drifted", entry.Path, entry.Value, fields[i].Value, got)
			}
		}
	}
	for _, path := range declarable(t) {
		if !edited[path] && path != "database.client.replicas" && !strings.HasPrefix(path, "database.server.") { // not observable offline
			t.Errorf("no machine of the fixtures has %s", path)
		}
	}
}

// edit returns another value of the same type.
func edit(value any) any {
	switch v := value.(type) {
	case string:
		return v + "9"
	case bool:
		return !v
	case int64:
		return v + 1
	case float64:
		return v + 1
	case []any:
		return append(slices.Clone(v), "9")
	}
	return value
}

// drifted compares a document, which may be invalid, and returns the fields that drifted.
func drifted(t *testing.T, entries []apispec.Entry, root string) (fields []string) {
	t.Helper()
	text, err := apispec.Marshal(entries)
	if err != nil {
		t.Fatal(err)
	}
	v, err := document.ReadOne(text)
	if err != nil {
		t.Fatal(err)
	}
	spec, err := apispec.Read(v)
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range targets(spec, observe.NewInspector(env(root, appliancetest.NoCommands{TB: t}))) {
		for _, f := range drift.Check(t.Context(), x).Before {
			if f.Verdict == drift.Drift {
				fields = append(fields, f.Path.String())
			}
		}
	}
	return fields
}

// declarable returns the fields that a document can declare and a reader covers.
func declarable(t *testing.T) (paths []string) {
	t.Helper()
	for text := range examples(t) {
		v, err := document.ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		spec, err := apispec.Read(v)
		if err != nil || spec.Validate() != nil {
			continue
		}
		for _, entry := range spec.Entries() {
			field := spec.Field(entry.Path)
			covered := slices.ContainsFunc(readers(), func(r observe.Reader) bool { return r.Covers(entry.Path) })
			if field.Reason == "" && covered && !slices.Contains(paths, field.Path) {
				paths = append(paths, field.Path)
			}
		}
	}
	slices.Sort(paths)
	return paths
}
