package dir

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/nodetest"
)

const pollInterval = 2 * time.Second

// now is the start time of tests.
var now = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

// testDirectory is a directory with its own clock and log.
type testDirectory struct {
	*Source
	clock time.Time
	logs  bytes.Buffer
}

func newTestDirectory(t *testing.T) *testDirectory {
	f := &testDirectory{clock: now}
	f.Source = &Source{Options: Options{Dir: t.TempDir()}, handlers: nodetest.Handlers(nodetest.NewSetting()), now: func() time.Time { return f.clock },
		log: slog.New(slog.NewTextHandler(&f.logs, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}}))}
	return f
}

// write writes a file with the clock's time.
func (f *testDirectory) write(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(f.Dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, f.clock, f.clock); err != nil {
		t.Fatal(err)
	}
}

// poll scans twice with two seconds in between, then a third time so that new files
// count.
func (f *testDirectory) poll(t *testing.T) (changed bool) {
	t.Helper()
	for range 3 {
		f.clock = f.clock.Add(pollInterval)
		again, err := f.scan(t.Context(), false)
		if err != nil {
			t.Fatal(err)
		}
		changed = changed || again
	}
	return changed
}

// kept lists the managed content: name and value, and whether the document is invalid.
func (f *testDirectory) kept(t *testing.T) map[string]string {
	t.Helper()
	kept := map[string]string{}
	for _, c := range f.configs() {
		value := "nothing"
		if last := c.Effective(); last != nil {
			spec, err := last.Unpack()
			if err != nil {
				t.Fatal(err)
			}
			value = spec.Params["value"]
		}
		if c.Err != nil {
			value += " (" + report.OneLine(c.Err) + ")"
		}
		kept[c.Name] = value
	}
	return kept
}

func (f *testDirectory) want(t *testing.T, want map[string]string) {
	t.Helper()
	if diff := cmp.Diff(want, f.kept(t)); diff != "" {
		t.Errorf("kept (-want +got):\n%s", diff)
	}
}

func TestDirectory_readsWhatChanged(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "b.yml", nodetest.Doc("b", "one")+nodetest.Doc("c", "one"))
	f.write(t, "d.json", `{"apiVersion":"keel.tlspu.io/v1alpha1","kind":"NodeConfig","metadata":{"name":"d"},"spec":{"type":"setting","params":{"path":"/d","value":"one"}}}`)
	f.write(t, ".hidden.yaml", nodetest.Doc("hidden", "one"))
	f.write(t, "README.md", "no document")
	f.write(t, "a.yaml~", nodetest.Doc("backup", "one"))
	if err := os.Mkdir(filepath.Join(f.Dir, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	f.write(t, "sub/e.yaml", nodetest.Doc("e", "one"))
	if !f.poll(t) {
		t.Error("nothing changed")
	}
	f.want(t, map[string]string{"a": "one", "b": "one", "c": "one", "d": "one"})
	if f.poll(t) {
		t.Error("changed although nobody wrote")
	}
	f.write(t, "b.yml", nodetest.Doc("b", "two")+nodetest.Doc("c", "one"))
	if !f.poll(t) {
		t.Error("an edit was not seen")
	}
	f.want(t, map[string]string{"a": "one", "b": "two", "c": "one", "d": "one"})
	if err := os.Remove(filepath.Join(f.Dir, "b.yml")); err != nil {
		t.Fatal(err)
	}
	if !f.poll(t) {
		t.Error("a removal was not seen")
	}
	f.want(t, map[string]string{"a": "one", "d": "one"})
	if f.logs.Len() > 0 {
		t.Errorf("log:\n%s", &f.logs)
	}
}

// Editors and ConfigMap volumes replace a file by another file or a symlink.
func TestDirectory_filesThatAreReplaced(t *testing.T) {
	f := newTestDirectory(t)
	for _, dir := range []string{"..1", "..2"} {
		if err := os.Mkdir(filepath.Join(f.Dir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	f.write(t, "..1/a.yaml", nodetest.Doc("a", "one"))
	f.write(t, "..2/a.yaml", nodetest.Doc("a", "two"))
	link := func(to string) {
		t.Helper()
		if err := os.Symlink(to, filepath.Join(f.Dir, "new")); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(f.Dir, "new"), filepath.Join(f.Dir, "..data")); err != nil {
			t.Fatal(err)
		}
	}
	link("..1")
	if err := os.Symlink("..data/a.yaml", filepath.Join(f.Dir, "a.yaml")); err != nil {
		t.Fatal(err)
	}
	f.poll(t)
	f.want(t, map[string]string{"a": "one"})
	link("..2") // same size, same time
	f.poll(t)
	f.want(t, map[string]string{"a": "two"})
}

// Two writes within the resolution of the file system's clock leave the same size and
// time.
func TestDirectory_writeWithinATick(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	if _, err := f.scan(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	f.want(t, map[string]string{"a": "one"})
	f.write(t, "a.yaml", nodetest.Doc("a", "two")) // the clock does not advance
	f.poll(t)
	f.want(t, map[string]string{"a": "two"})
}

// An unchanged file is not read again, however many there are.
func TestDirectory_skipsUnchangedFiles(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.poll(t)
	f.files["a.yaml"].configs = nil // reading it would restore them
	if f.poll(t) {
		t.Error("the file was read")
	}
	f.want(t, map[string]string{})
}

// Tools that copy times hide an edit in place: inode, size and modification time are
// the same.
func TestDirectory_editThatKeepsTheTime(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.poll(t)
	path := filepath.Join(f.Dir, "a.yaml")
	before, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	deadline := time.Now().Add(10 * time.Second)
	for after := before; host.ChangeTime(after).Equal(host.ChangeTime(before)); { // until the clock advances
		if err := os.WriteFile(path, []byte(nodetest.Doc("a", "two")), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(path, before.ModTime(), before.ModTime()); err != nil {
			t.Fatal(err)
		}
		if after, err = os.Stat(path); err != nil || time.Now().After(deadline) {
			t.Fatal("the file's time of change stands still", err)
		}
	}
	f.poll(t)
	f.want(t, map[string]string{"a": "two"})
}

func TestDirectory_fileWithAFutureTimeSettles(t *testing.T) {
	f := newTestDirectory(t)
	f.clock = now.Add(24 * time.Hour)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.clock = now
	f.poll(t)
	f.poll(t)
	if f.files["a.yaml"].fresh {
		t.Error("the file is read at every poll")
	}
}

// A file that was written a moment ago may still be growing.
func TestDirectory_waitsForAWriter(t *testing.T) {
	f := newTestDirectory(t)
	whole := nodetest.Doc("a", "one")
	f.write(t, "a.yaml", whole[:len(whole)-20])
	if changed, err := f.scan(t.Context(), false); changed || err != nil {
		t.Errorf("changed %v, error %v", changed, err)
	}
	if f.Incomplete() == nil {
		t.Error("the directory is whole although a file was not read")
	}
	f.write(t, "a.yaml", whole)
	f.poll(t)
	f.want(t, map[string]string{"a": "one"})
	if f.logs.Len() > 0 {
		t.Errorf("log:\n%s", &f.logs)
	}
}

// A growing file is not read, whatever modification time it has, until it has stopped
// changing.
func TestDirectory_waitsUntilAFileIsStable(t *testing.T) {
	whole := nodetest.Doc("a", "one")
	for name, skew := range map[string]time.Duration{"this clock": 0, "a clock that is ahead": time.Hour} {
		t.Run(name, func(t *testing.T) {
			f := newTestDirectory(t)
			grow := func(n int) {
				f.write(t, "a.yaml", whole[:n])
				at := f.clock.Add(skew)
				if err := os.Chtimes(filepath.Join(f.Dir, "a.yaml"), at, at); err != nil {
					t.Fatal(err)
				}
			}
			for i := range 20 {
				f.clock = f.clock.Add(pollInterval)
				grow(len(whole) - 20 + i)
				if changed, err := f.scan(t.Context(), false); changed || err != nil {
					t.Fatalf("after %d writes: changed %v, error %v", i+1, changed, err)
				}
			}
			f.want(t, map[string]string{})
			grow(len(whole))
			if !f.poll(t) {
				t.Error("a file that is still was not read")
			}
			f.want(t, map[string]string{"a": "one"})
			if f.logs.Len() > 0 {
				t.Errorf("log:\n%s", &f.logs)
			}
		})
	}
}

// While a file is being edited, its previous content stays in force.
func TestDirectory_previousContentWhileAFileGrows(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.poll(t)
	two := nodetest.Doc("a", "two")
	for i := range 5 {
		f.clock = f.clock.Add(pollInterval)
		f.write(t, "a.yaml", two+strings.Repeat("#", i))
		if _, err := f.scan(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		f.want(t, map[string]string{"a": "one"})
	}
	f.poll(t)
	f.want(t, map[string]string{"a": "two"})
}

func TestDirectory_brokenFileIsNoRemoval(t *testing.T) {
	for _, tt := range []struct{ name, content, err string }{
		{"half a document", "kind: NodeConfig\nmeta", "not valid YAML: line 2: could not find expected ':'"},
		{"empty", "", "contains no documents; delete the file to stop managing its NodeConfigs"},
		{"only comments", "# a: b\n", "contains no documents; delete the file to stop managing its NodeConfigs"},
		{"larger than anything", strings.Repeat("# 0123456789\n", localfile.MaxFile/13+1), "larger than 16 MiB"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newTestDirectory(t)
			f.write(t, "a.yaml", nodetest.Doc("a", "one")+nodetest.Doc("b", "one"))
			f.poll(t)
			f.write(t, "a.yaml", tt.content)
			f.poll(t)
			f.want(t, map[string]string{"a": "one (" + tt.err + ")", "b": "one (" + tt.err + ")"})
			if f.Incomplete() == nil {
				t.Error("the directory is whole")
			}
			f.write(t, "a.yaml", tt.content+"\n# another\n")
			f.poll(t)
			if n := strings.Count(f.logs.String(), "\n"); n != 1 {
				t.Errorf("%d lines were logged, want 1:\n%s", n, &f.logs)
			}
			f.write(t, "a.yaml", nodetest.Doc("a", "one"))
			f.poll(t)
			f.want(t, map[string]string{"a": "one"})
			if f.Incomplete() != nil {
				t.Error("the directory is not whole again")
			}
		})
	}
}

// An invalid document does not affect others in its file. What the file no longer
// contains is not deleted: it may be missing because of the error.
func TestDirectory_oneBadDocument(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one")+nodetest.Doc("b", "one")+nodetest.Doc("c", "one"))
	f.poll(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "two")+strings.Replace(nodetest.Doc("b", "two"), "setting", "seting", 1))
	f.poll(t)
	const invalid = `line 10, column 14: spec.type: unknown handler "seting": use setting or write-only`
	f.want(t, map[string]string{"a": "two", "b": "one (" + invalid + ")",
		"c": "one (missing from a file with errors: " + invalid + ")"})
	if f.poll(t) {
		t.Error("changed although nobody wrote")
	}
	f.write(t, "a.yaml", nodetest.Doc("a", "two"))
	f.poll(t)
	f.want(t, map[string]string{"a": "two"})
}

func TestDirectory_badDocumentsFromTheStart(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one")+strings.Replace(nodetest.Doc("b", "one"), "path: /", "path: ", 1)+"---\nkind: Pod\n")
	f.poll(t)
	f.want(t, map[string]string{"a": "one", "b": "nothing (line 10, column 38: spec.params.path: must be absolute)",
		"": `nothing (line 12: kind: must be NodeConfig, ConfigMap or Secret, not "Pod")`})
	unreadable, invalid := f.Errors()
	if len(unreadable) != 0 || len(invalid) != 1 {
		t.Errorf("unreadable %v, invalid %v", unreadable, invalid)
	}
	if n := strings.Count(f.logs.String(), "level=ERROR"); n != 1 || !strings.Contains(f.logs.String(), "a.yaml document 3: line 12") {
		t.Errorf("log:\n%s", &f.logs)
	}
}

func TestDirectory_nameInTwoFiles(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("x", "one"))
	f.write(t, "b.yaml", nodetest.Doc("x", "two"))
	f.write(t, "c.yaml", nodetest.Doc("x", "three"))
	f.poll(t)
	configs := f.configs()
	for i, other := range []string{"b.yaml", "a.yaml", "a.yaml"} {
		want := "metadata.name: x is the name in " + filepath.Join(f.Dir, other) + " too, so none of them is applied: rename or remove one"
		if got := nodeconfig.ErrorText(configs[i].Err); got != want || configs[i].Effective() != nil {
			t.Errorf("%s: error %q, want %q", configs[i].Source, got, want)
		}
	}
	for _, name := range []string{"b.yaml", "c.yaml"} {
		if err := os.Remove(filepath.Join(f.Dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	f.poll(t)
	f.want(t, map[string]string{"x": "one"})
}

func TestDirectory_missingDirectoryRemovesNothing(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.poll(t)
	if err := os.Rename(f.Dir, f.Dir+".away"); err != nil {
		t.Fatal(err)
	}
	if changed, err := f.scan(t.Context(), false); changed || err == nil || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("changed %v, error %v", changed, err)
	}
	f.want(t, map[string]string{"a": "one"})
}

func TestDirectory_pipesAndDeadLinks(t *testing.T) {
	f := newTestDirectory(t)
	if err := os.Symlink("/dev/zero", filepath.Join(f.Dir, "zero.yaml")); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("nowhere", filepath.Join(f.Dir, "dead.yaml")); err != nil {
		t.Fatal(err)
	}
	f.poll(t)
	unreadable, _ := f.Errors()
	var got []string
	for _, err := range unreadable {
		got = append(got, strings.TrimPrefix(err.Error(), f.Dir+"/"))
	}
	if diff := cmp.Diff([]string{"dead.yaml: no such file or directory", "zero.yaml: is neither a regular file nor a pipe"}, got); diff != "" {
		t.Errorf("unreadable (-want +got):\n%s", diff)
	}
	if n := strings.Count(f.logs.String(), "\n"); n != 2 {
		t.Errorf("%d lines were logged, want 2:\n%s", n, &f.logs)
	}
}

func TestDirectory_warnsOfUnknownParameters(t *testing.T) {
	f := newTestDirectory(t)
	f.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "value: one", "value: one, vlaue: secret, color: secret", 1))
	f.poll(t)
	want := "level=WARN msg=\"ignoring unknown parameter\" target=a handler=setting param=color source=" + f.Dir + "/a.yaml known=path,value\n" +
		"level=WARN msg=\"ignoring unknown parameter, possibly a typo\" target=a handler=setting param=vlaue source=" + f.Dir + "/a.yaml nearest=value\n"
	if diff := cmp.Diff(want, f.logs.String()); diff != "" {
		t.Errorf("reported (-want +got):\n%s", diff)
	}
}

func TestIncomplete_whileANodeConfigHasNoName(t *testing.T) {
	for _, name := range []string{"", "b"} {
		configs := []*nodeconfig.Config{{Name: "a"}, {Name: name, Err: os.ErrInvalid}}
		s := Source{files: map[string]*file{"a.yaml": {read: true, configs: configs}}}

		if err := s.Incomplete(); (err != nil) != (name == "") {
			t.Errorf("%q: got %v", name, err)
		}
	}
}
