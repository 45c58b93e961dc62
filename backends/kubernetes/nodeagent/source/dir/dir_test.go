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
	"github.com/tlspu/keel/test/support/nodetest"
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
	d := &testDirectory{clock: now}
	d.Source = &Source{Options: Options{Dir: t.TempDir()}, handlers: nodetest.Handlers(nodetest.NewSetting()), now: func() time.Time { return d.clock },
		log: slog.New(slog.NewTextHandler(&d.logs, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}}))}
	return d
}

// write writes a file with the clock's time.
func (d *testDirectory) write(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(d.Dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, d.clock, d.clock); err != nil {
		t.Fatal(err)
	}
}

// poll scans twice with two seconds in between, then a third time so that new files
// count.
func (d *testDirectory) poll(t *testing.T) (changed bool) {
	t.Helper()
	for range 3 {
		d.clock = d.clock.Add(pollInterval)
		again, err := d.scan(t.Context(), false)
		if err != nil {
			t.Fatal(err)
		}
		changed = changed || again
	}
	return changed
}

// kept lists the managed content: name and value, and whether the document is invalid.
func (d *testDirectory) kept(t *testing.T) map[string]string {
	t.Helper()
	kept := map[string]string{}
	for _, c := range d.documents() {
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

func (d *testDirectory) want(t *testing.T, want map[string]string) {
	t.Helper()
	if diff := cmp.Diff(want, d.kept(t)); diff != "" {
		t.Errorf("kept (-want +got):\n%s", diff)
	}
}

func TestDirectory_readsWhatChanged(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	d.write(t, "b.yml", nodetest.Doc("b", "one")+nodetest.Doc("c", "one"))
	d.write(t, "d.json", `{"apiVersion":"keel.tlspu.io/v1alpha1","kind":"NodeConfig","metadata":{"name":"d"},"spec":{"type":"setting","params":{"path":"/d","value":"one"}}}`)
	d.write(t, ".hidden.yaml", nodetest.Doc("hidden", "one"))
	d.write(t, "README.md", "no document")
	d.write(t, "a.yaml~", nodetest.Doc("backup", "one"))
	if err := os.Mkdir(filepath.Join(d.Dir, "files"), 0o700); err != nil {
		t.Fatal(err)
	}
	d.write(t, "files/e.yaml", nodetest.Doc("e", "one"))
	if !d.poll(t) {
		t.Error("nothing changed")
	}
	d.want(t, map[string]string{"a": "one", "b": "one", "c": "one", "d": "one"})
	if d.poll(t) {
		t.Error("changed although nobody wrote")
	}
	d.write(t, "b.yml", nodetest.Doc("b", "two")+nodetest.Doc("c", "one"))
	if !d.poll(t) {
		t.Error("an edit was not seen")
	}
	d.want(t, map[string]string{"a": "one", "b": "two", "c": "one", "d": "one"})
	if err := os.Remove(filepath.Join(d.Dir, "b.yml")); err != nil {
		t.Fatal(err)
	}
	if !d.poll(t) {
		t.Error("a removal was not seen")
	}
	d.want(t, map[string]string{"a": "one", "d": "one"})
	if d.logs.Len() > 0 {
		t.Errorf("log:\n%s", &d.logs)
	}
}

// Editors and ConfigMap volumes replace a file by another file or a symlink.
func TestDirectory_filesThatAreReplaced(t *testing.T) {
	d := newTestDirectory(t)
	for _, dir := range []string{"..1", "..2"} {
		if err := os.Mkdir(filepath.Join(d.Dir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	d.write(t, "..1/a.yaml", nodetest.Doc("a", "one"))
	d.write(t, "..2/a.yaml", nodetest.Doc("a", "two"))
	link := func(to string) {
		t.Helper()
		if err := os.Symlink(to, filepath.Join(d.Dir, "new")); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(d.Dir, "new"), filepath.Join(d.Dir, "..data")); err != nil {
			t.Fatal(err)
		}
	}
	link("..1")
	if err := os.Symlink("..data/a.yaml", filepath.Join(d.Dir, "a.yaml")); err != nil {
		t.Fatal(err)
	}
	d.poll(t)
	d.want(t, map[string]string{"a": "one"})
	link("..2") // same size, same time
	d.poll(t)
	d.want(t, map[string]string{"a": "two"})
}

// Two writes within the resolution of the file system's clock leave the same size and
// time.
func TestDirectory_writeWithinATick(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	if _, err := d.scan(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	d.want(t, map[string]string{"a": "one"})
	d.write(t, "a.yaml", nodetest.Doc("a", "two")) // the clock does not advance
	d.poll(t)
	d.want(t, map[string]string{"a": "two"})
}

// An unchanged file is not read again, however many there are.
func TestDirectory_skipsUnchangedFiles(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	d.poll(t)
	d.files[d.Dir+"/a.yaml"].documents = nil // reading it would restore them
	if d.poll(t) {
		t.Error("the file was read")
	}
	d.want(t, map[string]string{})
}

// Tools that copy times hide an edit in place: inode, size and modification time are
// the same.
func TestDirectory_editThatKeepsTheTime(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	d.poll(t)
	path := filepath.Join(d.Dir, "a.yaml")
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
	d.poll(t)
	d.want(t, map[string]string{"a": "two"})
}

func TestDirectory_fileWithAFutureTimeSettles(t *testing.T) {
	d := newTestDirectory(t)
	d.clock = now.Add(24 * time.Hour)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	d.clock = now
	d.poll(t)
	d.poll(t)
	if d.files[d.Dir+"/a.yaml"].fresh {
		t.Error("the file is read at every poll")
	}
}

// A file that was written a moment ago may still be growing.
func TestDirectory_waitsForAWriter(t *testing.T) {
	d := newTestDirectory(t)
	whole := nodetest.Doc("a", "one")
	d.write(t, "a.yaml", whole[:len(whole)-20])
	if changed, err := d.scan(t.Context(), false); changed || err != nil {
		t.Errorf("changed %v, error %v", changed, err)
	}
	if d.Incomplete() == nil {
		t.Error("the directory is whole although a file was not read")
	}
	d.write(t, "a.yaml", whole)
	d.poll(t)
	d.want(t, map[string]string{"a": "one"})
	if d.logs.Len() > 0 {
		t.Errorf("log:\n%s", &d.logs)
	}
}

// A growing file is not read, whatever modification time it has, until it has stopped
// changing.
func TestDirectory_waitsUntilAFileIsStable(t *testing.T) {
	whole := nodetest.Doc("a", "one")
	for name, skew := range map[string]time.Duration{"this clock": 0, "a clock that is ahead": time.Hour} {
		t.Run(name, func(t *testing.T) {
			d := newTestDirectory(t)
			grow := func(n int) {
				d.write(t, "a.yaml", whole[:n])
				at := d.clock.Add(skew)
				if err := os.Chtimes(filepath.Join(d.Dir, "a.yaml"), at, at); err != nil {
					t.Fatal(err)
				}
			}
			for i := range 20 {
				d.clock = d.clock.Add(pollInterval)
				grow(len(whole) - 20 + i)
				if changed, err := d.scan(t.Context(), false); changed || err != nil {
					t.Fatalf("after %d writes: changed %v, error %v", i+1, changed, err)
				}
			}
			d.want(t, map[string]string{})
			grow(len(whole))
			if !d.poll(t) {
				t.Error("a file that is still was not read")
			}
			d.want(t, map[string]string{"a": "one"})
			if d.logs.Len() > 0 {
				t.Errorf("log:\n%s", &d.logs)
			}
		})
	}
}

// While a file is being edited, its previous content stays in force.
func TestDirectory_previousContentWhileAFileGrows(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	d.poll(t)
	two := nodetest.Doc("a", "two")
	for i := range 5 {
		d.clock = d.clock.Add(pollInterval)
		d.write(t, "a.yaml", two+strings.Repeat("#", i))
		if _, err := d.scan(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		d.want(t, map[string]string{"a": "one"})
	}
	d.poll(t)
	d.want(t, map[string]string{"a": "two"})
}

func TestDirectory_brokenFileIsNoRemoval(t *testing.T) {
	for _, tt := range []struct{ name, content, err string }{
		{"half a document", "kind: NodeConfig\nmeta", "not valid YAML: line 2: could not find expected ':'"},
		{"empty", "", "the file contains no documents; delete the file to stop managing its NodeConfigs"},
		{"only comments", "# a: b\n", "the file contains no documents; delete the file to stop managing its NodeConfigs"},
		{"larger than anything", strings.Repeat("# 0123456789\n", localfile.MaxFile/13+1), "the file is larger than 16 MiB"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := newTestDirectory(t)
			d.write(t, "a.yaml", nodetest.Doc("a", "one")+nodetest.Doc("b", "one"))
			d.poll(t)
			d.write(t, "a.yaml", tt.content)
			d.poll(t)
			d.want(t, map[string]string{"a": "one (" + tt.err + ")", "b": "one (" + tt.err + ")"})
			if d.Incomplete() == nil {
				t.Error("the directory is whole")
			}
			d.write(t, "a.yaml", tt.content+"\n# another\n")
			d.poll(t)
			if n := strings.Count(d.logs.String(), "\n"); n != 1 {
				t.Errorf("%d lines were logged, want 1:\n%s", n, &d.logs)
			}
			d.write(t, "a.yaml", nodetest.Doc("a", "one"))
			d.poll(t)
			d.want(t, map[string]string{"a": "one"})
			if d.Incomplete() != nil {
				t.Error("the directory is not whole again")
			}
		})
	}
}

// An invalid document does not affect others in its file. What the file no longer
// contains is not deleted: it may be missing because of the error.
func TestDirectory_oneBadDocument(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one")+nodetest.Doc("b", "one")+nodetest.Doc("c", "one"))
	d.poll(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "two")+strings.Replace(nodetest.Doc("b", "two"), "setting", "seting", 1))
	d.poll(t)
	const invalid = `line 10, column 14: spec.type: unknown handler "seting": use setting or write-only`
	d.want(t, map[string]string{"a": "two", "b": "one (" + invalid + ")",
		"c": "one (the NodeConfig is no longer found in its file, which has errors: " + invalid + ")"})
	if d.poll(t) {
		t.Error("changed although nobody wrote")
	}
	d.write(t, "a.yaml", nodetest.Doc("a", "two"))
	d.poll(t)
	d.want(t, map[string]string{"a": "two"})
}

func TestDirectory_badDocumentsFromTheStart(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one")+strings.Replace(nodetest.Doc("b", "one"), "path: /", "path: ", 1)+"---\nkind: Pod\n")
	d.poll(t)
	d.want(t, map[string]string{"a": "one", "b": "nothing (line 10, column 38: spec.params.path: must be absolute)",
		"": `nothing (line 12: kind: must be NodeConfig, ConfigMap or Secret, not "Pod")`})
	unreadable, invalid := d.Errors()
	if len(unreadable) != 0 || len(invalid) != 1 {
		t.Errorf("unreadable %v, invalid %v", unreadable, invalid)
	}
	if n := strings.Count(d.logs.String(), "level=ERROR"); n != 1 || !strings.Contains(d.logs.String(), "a.yaml document 3: line 12") {
		t.Errorf("log:\n%s", &d.logs)
	}
}

func TestDirectory_nameInTwoFiles(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("x", "one"))
	d.write(t, "b.yaml", nodetest.Doc("x", "two"))
	d.write(t, "c.yaml", nodetest.Doc("x", "three"))
	d.poll(t)
	documents := d.documents()
	for i, other := range []string{"b.yaml", "a.yaml", "a.yaml"} {
		want := "metadata.name: x is also the name of a NodeConfig in " + filepath.Join(d.Dir, other) + ", so neither is applied: rename or remove one"
		if got := nodeconfig.ErrorText(documents[i].Err); got != want || documents[i].Effective() != nil {
			t.Errorf("%s: error %q, want %q", documents[i].Source, got, want)
		}
	}
	for _, name := range []string{"b.yaml", "c.yaml"} {
		if err := os.Remove(filepath.Join(d.Dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	d.poll(t)
	d.want(t, map[string]string{"x": "one"})
}

func TestDirectory_missingDirectoryRemovesNothing(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", nodetest.Doc("a", "one"))
	d.poll(t)
	if err := os.Rename(d.Dir, d.Dir+".away"); err != nil {
		t.Fatal(err)
	}
	if changed, err := d.scan(t.Context(), false); changed || err == nil || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("changed %v, error %v", changed, err)
	}
	d.want(t, map[string]string{"a": "one"})
}

func TestDirectory_pipesAndDeadLinks(t *testing.T) {
	d := newTestDirectory(t)
	if err := os.Symlink("/dev/zero", filepath.Join(d.Dir, "zero.yaml")); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("nowhere", filepath.Join(d.Dir, "dead.yaml")); err != nil {
		t.Fatal(err)
	}
	d.poll(t)
	unreadable, _ := d.Errors()
	var got []string
	for _, err := range unreadable {
		got = append(got, strings.TrimPrefix(err.Error(), d.Dir+"/"))
	}
	if diff := cmp.Diff([]string{"dead.yaml: no such file or directory", "zero.yaml: the path is neither a regular file nor a pipe"}, got); diff != "" {
		t.Errorf("unreadable (-want +got):\n%s", diff)
	}
	if n := strings.Count(d.logs.String(), "\n"); n != 2 {
		t.Errorf("%d lines were logged, want 2:\n%s", n, &d.logs)
	}
}

func TestDirectory_warnsOfUnknownParameters(t *testing.T) {
	d := newTestDirectory(t)
	d.write(t, "a.yaml", strings.Replace(nodetest.Doc("a", "one"), "value: one", "value: one, vlaue: secret, color: secret", 1))
	d.poll(t)
	want := "level=WARN msg=\"ignoring unknown parameter\" target=a handler=setting param=color source=" + d.Dir + "/a.yaml known=path,value\n" +
		"level=WARN msg=\"ignoring unknown parameter, possibly a typo\" target=a handler=setting param=vlaue source=" + d.Dir + "/a.yaml nearest=value\n"
	if diff := cmp.Diff(want, d.logs.String()); diff != "" {
		t.Errorf("reported (-want +got):\n%s", diff)
	}
}

func TestIncomplete_whileANodeConfigHasNoName(t *testing.T) {
	for _, name := range []string{"", "b"} {
		documents := []*nodeconfig.Document{{Metadata: nodeconfig.Metadata{Name: "a"}}, {Metadata: nodeconfig.Metadata{Name: name}, Err: os.ErrInvalid}}
		s := Source{files: map[string]*file{"a.yaml": {read: true, documents: documents}}}

		if err := s.Incomplete(); (err != nil) != (name == "") {
			t.Errorf("%q: got %v", name, err)
		}
	}
}
