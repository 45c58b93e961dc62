// Package statetest checks stored records against the state directories in test/fixtures/state,
// which every later build must load.
//
// A directory there is named OWNER/GENERATION and mirrors the root of a host. Its files are never
// edited. When a record changes, create the next generation as an empty directory, and run the
// tests with KEEL_WRITE_STATE=1: the record is then written there by the real code.
//
// The owners are the node agent with its handlers, the kata agent, the Kubernetes controller and an appliance. Format
// version 1 has two shapes, because two released commits wrote it. The generation 01 and the jail daemons' state-v1
// have the first. The generation 02 and state-v1b have the records that differ in the second. In a full clone, a test
// compares the checksums in test/released.sha256 with the released commits themselves.
package statetest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/must"
)

// Newer is a record of a format that no build knows.
const Newer = `{"formatVersion":999,"later":true}`

// Check verifies the record at path in the state of an owner such as "node-agent". Saving
// example, which sets every field, must give the newest checked-in record, and all of them must
// pass CheckFiles. The moved keys are those whose values a type puts elsewhere when it is decoded.
func Check[T any](t *testing.T, owner, path string, format statefile.Format, example T, moved ...string) {
	t.Helper()

	encoded, err := format.Encode(example)
	must.NoError(t, err)

	files := Files(t, owner, path)
	if !isNewest(t, files, encoded) && os.Getenv("KEEL_WRITE_STATE") != "" {
		create(t, owner, path, format, example)
		files = Files(t, owner, path)
	}

	if !isNewest(t, files, encoded) {
		t.Errorf("%s of %s is not stored as its newest checked-in record; if that is intended, "+
			"see package statetest. It is now:\n%s", path, owner, encoded)
	}

	checkFiles[T](&checker{t: t, moved: moved}, format, filepath.Join(fixtures(t), owner, "*", path))
}

// Files returns the checked-in copies of a record, oldest first.
func Files(t *testing.T, owner, path string) []string {
	t.Helper()

	files, err := filepath.Glob(filepath.Join(fixtures(t), owner, "*", path))
	must.NoError(t, err)

	return files
}

// Install copies the first generation of an owner's state below root.
func Install(t *testing.T, owner, root string) {
	t.Helper()

	must.NoError(t, os.CopyFS(root, os.DirFS(filepath.Join(fixtures(t), owner, "01"))))
}

// PutNewer writes Newer to a file. When the test ends, it checks that the file is untouched.
func PutNewer(t *testing.T, file string) {
	t.Helper()

	must.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
	must.NoError(t, os.WriteFile(file, []byte(Newer), 0o600))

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
	must.NoError(t, err)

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
	must.NoError(t, err)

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

	must.NoError(t, err)
	defer func() { must.NoError(t, tree.Close()) }()

	if _, err := tree.Lstat(path); !host.IsMissing(err) {
		t.Fatalf("%s is never edited: create the next generation of %s first", path, owner)
	}

	must.NoError(t, format.Save(t.Context(), tree.Own(), path, record, host.Attr{Parents: 0o755}))
}

func parse(t *testing.T, data []byte) map[string]any {
	t.Helper()

	var object map[string]any
	must.NoError(t, json.Unmarshal(data, &object))

	return object
}
