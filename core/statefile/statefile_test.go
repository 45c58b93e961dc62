package statefile_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

type record struct {
	Name  string `json:"name,omitempty"`
	Count int    `json:"count,omitempty"`
}

var format = statefile.Format{Version: 2, MaxSize: 100}

func check(t *testing.T, err error) {
	t.Helper()

	if err != nil {
		t.Fatal(err)
	}
}

// stateDir returns a tree that holds /state.json, and the path of that file for this process.
func stateDir(t *testing.T, content string) (*host.Tree, string) {
	t.Helper()

	dir := t.TempDir()
	path := filepath.Join(dir, "state.json")
	check(t, os.WriteFile(path, []byte(content), 0o644))

	tree, err := host.OpenTree(dir)
	check(t, err)
	t.Cleanup(func() { check(t, tree.Close()) })

	return tree, path
}

func classify(err error) string {
	switch {
	case err == nil:
		return "ok"
	case statefile.IsMissing(err):
		return "missing"
	case statefile.IsCorrupt(err):
		return "corrupt"
	case statefile.IsNewer(err):
		return "newer"
	default:
		return "unreadable"
	}
}

func TestSave_writesAPrivateVersionedFile(t *testing.T) {
	for want, saved := range map[string]record{
		`{"formatVersion":2,"name":"a","count":3}`: {Name: "a", Count: 3},
		`{"formatVersion":2}`:                      {},
	} {
		_, path := stateDir(t, "garbage")
		check(t, format.SaveFile(t.Context(), path, saved))

		content, err := os.ReadFile(path)
		check(t, err)
		info, err := os.Stat(path)
		check(t, err)

		if string(content) != want+"\n" || info.Mode() != 0o600 {
			t.Errorf("wrote %q with mode %v, want %q", content, info.Mode(), want)
		}

		var loaded record
		check(t, format.LoadFile(path, &loaded))

		if loaded != saved {
			t.Errorf("loaded %+v, want %+v", loaded, saved)
		}
	}
}

func TestFormat_tellsFailuresApartAndKeepsNewerFiles(t *testing.T) {
	long := strings.Repeat("x", 200)

	for content, want := range map[string]string{
		`{"formatVersion":1,"name":"older"}`:        "ok",
		`{"name":"sorted","formatVersion":2}`:       "ok",
		`{"formatVersion":2,"unknown":1}`:           "ok",
		``:                                          "corrupt",
		`null`:                                      "corrupt",
		`["formatVersion",3]`:                       "corrupt",
		`{"name":"hunter2"}`:                        "corrupt",
		`{"nested":{"formatVersion":3}}`:            "corrupt",
		`{"formatVersion":"hunter2"}`:               "corrupt",
		`{"formatVersion":2,"count":"hunter2"}`:     "corrupt",
		`{"formatVersion":2,"name":"hunter2`:        "corrupt",
		`{"formatVersion":2} {}`:                    "corrupt",
		`{"formatVersion":2,"name":"` + long + `"}`: "corrupt",
		`{"formatVersion":3}`:                       "newer",
		`{"count":{"a":[]},"formatVersion":3}`:      "newer",
		`{"formatVersion":3,"name":"` + long + `"}`: "newer",
	} {
		tree, path := stateDir(t, content)

		err := format.Load(tree, "/state.json", new(record))
		if classify(err) != want {
			t.Errorf("%s: got %v, want %s", content, err, want)
			continue
		}

		if err != nil {
			message := err.Error()
			if !strings.Contains(message, "/state.json") || strings.Contains(message, "hunter2") {
				t.Errorf("%s: the error must name the file and quote no value: %v", content, err)
			}
		}

		saveErr := format.Save(t.Context(), tree, "/state.json", record{}, host.Attr{})
		removeErr := format.Remove(tree, "/state.json")
		left, readErr := os.ReadFile(path)

		if want == "newer" {
			if !statefile.IsNewer(saveErr) || !statefile.IsNewer(removeErr) || string(left) != content {
				t.Errorf("%s: Save: %v, Remove: %v, left %q", content, saveErr, removeErr, left)
			}
		} else if saveErr != nil || removeErr != nil || !os.IsNotExist(readErr) {
			t.Errorf("%s: Save: %v, Remove: %v, left %q", content, saveErr, removeErr, left)
		}
	}
}

func TestLoadFile_missingIsNotUnreadable(t *testing.T) {
	dir := t.TempDir()
	check(t, os.Mkdir(dir+"/directory", 0o700))

	for name, want := range map[string]string{"absent": "missing", "absent/file": "missing", "directory": "unreadable"} {
		path := filepath.Join(dir, name)

		err := format.LoadFile(path, new(record))
		if classify(err) != want || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: got %v, want %s", name, err, want)
		}
	}
}

func TestSave_refusesWhatLoadWouldRefuse(t *testing.T) {
	tree, _ := stateDir(t, "")

	for name, value := range map[string]any{
		"too large": record{Name: strings.Repeat("x", 100)},
		"a list":    []string{"a"},
		"nil":       (*record)(nil),
	} {
		if err := format.Save(t.Context(), tree, "/state.json", value, host.Attr{}); err == nil {
			t.Errorf("%s was saved", name)
		}
	}

	if _, err := (statefile.Format{}).Encode(record{}); err == nil {
		t.Error("a record without a version was encoded")
	}
}

func TestDecode_strictRefusesUnknownKeys(t *testing.T) {
	strict := statefile.Format{Version: 1, Strict: true}

	for content, want := range map[string]string{
		`{"formatVersion":1,"name":"a"}`:    "ok",
		`{"formatVersion":1,"unknown":"a"}`: "corrupt",
		`{"formatVersion":1} {}`:            "corrupt",
		`{"formatVersion":2,"unknown":"a"}`: "newer",
	} {
		err := strict.Decode("key", []byte(content), new(record))
		if classify(err) != want {
			t.Errorf("%s: got %v, want %s", content, err, want)
		}
	}
}

// deniedFiles cannot open anything, even for root.
type deniedFiles struct{}

func (deniedFiles) Open(string) (*os.File, error) { return nil, os.ErrPermission }

// A file that cannot be read may belong to a newer release.
func TestCheckReplaceable_refusesAnUnreadableFile(t *testing.T) {
	err := format.CheckReplaceable(deniedFiles{}, "/state.json")
	if !errors.Is(err, os.ErrPermission) {
		t.Errorf("got %v, want %v", err, os.ErrPermission)
	}
}

func TestSave_keepsWhatItCannotRead(t *testing.T) {
	tree, path := stateDir(t, "")
	check(t, os.Symlink("state.json.loop", path+".loop"))

	saveErr := format.Save(t.Context(), tree, "/state.json.loop", record{}, host.Attr{Last: host.Replace})
	removeErr := format.Remove(tree, "/state.json.loop")

	if _, err := os.Readlink(path + ".loop"); err != nil || saveErr == nil || removeErr == nil {
		t.Errorf("Save: %v; Remove: %v; the file: %v", saveErr, removeErr, err)
	}
}

func TestSave_agreesWithLoadAtTheLimit(t *testing.T) {
	const content = `{"formatVersion":1,"name":"a"}` + "\n"

	for limit, fits := range map[int]bool{len(content): true, len(content) - 1: false} {
		_, path := stateDir(t, content)
		limited := statefile.Format{Version: 1, MaxSize: int64(limit)}

		loadErr := limited.LoadFile(path, new(record))
		saveErr := limited.SaveFile(t.Context(), path, record{Name: "a"})

		if (loadErr == nil) != fits || (saveErr == nil) != fits {
			t.Errorf("limit %d: Load: %v; Save: %v", limit, loadErr, saveErr)
		}
	}
}
