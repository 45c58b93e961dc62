package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/report"
)

// listed returns source, kind, line, content and error of documents for comparison.
func listed(docs []document, dir string) []string {
	var list []string
	for _, d := range docs {
		text := ""
		if d.err == nil {
			text = fmt.Sprintf("%s|%s|%d %v", d.doc.Source, d.kind, d.doc.Value.Line, d.doc.Value.Plain())
		}
		if d.err != nil {
			text = fmt.Sprintf("%s|%d|%v", d.doc.Source, d.code, d.err)
		}
		list = append(list, strings.ReplaceAll(text, dir, "DIR"))
	}
	return list
}

func TestDocuments_split(t *testing.T) {
	tests := []struct {
		name, data string
		want       []string
	}{
		{"one", "kind: Note\nname: a\n", []string{"f|Note|1 map[kind:Note name:a]"}},
		{"one, with a marker", "---\nkind: Note\n", []string{"f|Note|2 map[kind:Note]"}},
		{"two keep their lines", "# first\nkind: Note\n---\nkind: Order\n", []string{
			"f document 1|Note|2 map[kind:Note]", "f document 2|Order|4 map[kind:Order]",
		}},
		{"two on one line each", "--- {kind: Note}\n--- {kind: Order}\n", []string{
			"f document 1|Note|1 map[kind:Note]", "f document 2|Order|2 map[kind:Order]",
		}},
		{"empty ones are not counted", "---\n---\n# nothing\n---\nkind: Note\n---\n", []string{"f|Note|5 map[kind:Note]"}},
		{"a marker in a text is none", "kind: Note\ntext: |\n  ---\n  x\n---\nkind: Order\n", []string{
			"f document 1|Note|1 map[kind:Note text:---\nx\n]", "f document 2|Order|6 map[kind:Order]",
		}},
		{"line ends of Windows", "kind: Note\r\n---\r\nkind: Order\r\n", []string{
			"f document 1|Note|1 map[kind:Note]", "f document 2|Order|3 map[kind:Order]",
		}},
		{"line ends that only YAML knows", "kind: Note\ntext: \"a\u0085b\"\n---\nkind: Order\n", []string{
			`f|2|line 2: holds U+0085, which YAML reads as the end of a line; write "\u0085" in double quotes, or use contentBase64`,
		}},
		{"line ends that only YAML knows in JSON", "---\n{\"kind\": \"Note\", \"text\": \"a\u0085b\u2028c\"}\n---\nkind: Order\n", []string{
			"f document 1|Note|2 map[kind:Note text:a\u0085b\u2028c]", "f document 2|Order|4 map[kind:Order]",
		}},
		{"an Instance", "version: 1\ninstance: {}\n", []string{"f|Instance|1 map[instance:map[] version:1]"}},
		{"a kind wins over a version", "version: 1\nkind: Note\n", []string{"f|Note|1 map[kind:Note version:1]"}},
		{"JSON", `{"kind": "Note"}`, []string{`f|Note|1 map[kind:Note]`}},
		{"JSON as other programs write it", "{\"kind\": \"Note\",\n\"text\": \"\\/etc \\ud83d\\ude00 \\\\/ \\u00e9 \\\" \\\\ud83d\\\\ude00\"}", []string{
			"f|Note|1 map[kind:Note text:/etc 😀 \\/ é \" \\ud83d\\ude00]",
		}},
		{"JSON of half a pair", `{"kind": "Note", "text": "\ud83d"}`, []string{"f|2|not valid YAML: found invalid Unicode character escape code"}},
		{"no kind", "name: a\n", []string{"f|3|line 1: kind is missing (Note, Order); an instance spec has no kind and starts with version: 1 (a number)"}},
		{"version 2 without a kind", "version: 2\n", []string{"f|3|line 1: kind is missing (Note, Order); an instance spec has no kind and starts with version: 1 (a number)"}},
		{"version as text", "version: \"1\"\n", []string{"f|3|line 1: kind is missing (Note, Order); an instance spec has no kind and starts with version: 1 (a number)"}},
		{"a kind that is a list", "kind: [Note]\n", []string{"f|3|line 1: kind: must be a name, such as NodeConfig"}},
		{"a kind that is a number", "a: b\nkind: 1\n", []string{"f|3|line 2: kind: must be a name, such as NodeConfig"}},
		{"a list", "- kind: Note\n", []string{"f|2|line 1: top level must be a mapping"}},
		{"plain text", "hello\n", []string{"f|2|line 1: top level must be a mapping"}},
		{"nothing", "", []string{"f|2|file is empty"}},
		{"comments", "# hello\n", []string{"f|2|file is empty"}},
		{"what kubectl prints of several", "apiVersion: v1\nitems:\n- kind: Note\n  name: a\n- kind: Order\nkind: List\nmetadata:\n  resourceVersion: \"\"\n", []string{
			"f document 1|Note|3 map[kind:Note name:a]", "f document 2|Order|5 map[kind:Order]",
		}},
		{"what kubectl prints of none", "apiVersion: v1\nitems: []\nkind: List\n", []string{"f|2|line 2: items: is empty"}},
		{"a broken second document spoils the first", "kind: Note\n---\nkind: [\n", []string{"f|2|not valid YAML: line 3: did not find expected node content"}},
		{"a binary file", "\x00\x01\x02", []string{"f|2|not valid YAML: control characters are not allowed"}},
		{"UTF-16", "\xff\xfek\x00", []string{"f|2|the file is UTF-16, not UTF-8; save the file as UTF-8"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			t.Chdir(f.dir)
			f.write("f", tt.data)
			docs, err := f.app(io.Discard, io.Discard).documents().read(t.Context(), []string{"f"})
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, listed(docs, f.dir)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestDocuments_directory(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"b.yaml", "a.yml", "c.json", ".hidden.yaml", "d.yaml~", "#e.yaml#", "f.yaml.swp", "g.txt", "README.md", "sub/h.yaml"} {
		f.write("docs/"+name, `{"kind": "Note"}`)
	}
	f.write("docs/broken.yaml", "kind: [\n")
	f.write("docs/empty.yaml", "")
	dir := filepath.Join(f.dir, "docs")
	for _, err := range []error{
		os.Symlink("nowhere", filepath.Join(dir, "dangling.yaml")),
		os.Symlink("g.txt", filepath.Join(dir, "link.yaml")),
		os.Mkdir(filepath.Join(dir, "directory.yaml"), 0o755),
		syscall.Mkfifo(filepath.Join(dir, "pipe.yaml"), 0o644),
		os.Symlink("/dev/zero", filepath.Join(dir, "zero.yaml")),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	docs, err := f.app(io.Discard, io.Discard).documents().read(t.Context(), []string{dir})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		`DIR/docs/a.yml|Note|1 map[kind:Note]`,
		`DIR/docs/b.yaml|Note|1 map[kind:Note]`,
		`DIR/docs/broken.yaml|2|not valid YAML: line 1: did not find expected node content`,
		`DIR/docs/c.json|Note|1 map[kind:Note]`,
		`DIR/docs/dangling.yaml|2|no such file or directory`,
		`DIR/docs/directory.yaml|2|the path is a directory, not a file`,
		`DIR/docs/empty.yaml|2|file is empty`,
		`DIR/docs/link.yaml|Note|1 map[kind:Note]`,
		`DIR/docs/pipe.yaml|2|the path is a pipe, not a regular file`,
		`DIR/docs/sub/h.yaml|Note|1 map[kind:Note]`,
		`DIR/docs/zero.yaml|2|the path is neither a regular file nor a pipe`,
	}
	if diff := cmp.Diff(want, listed(docs, f.dir)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestDocuments_directoryWithoutDocuments(t *testing.T) {
	f := newFixture(t)
	docs, err := f.app(io.Discard, io.Discard).documents().read(t.Context(), []string{f.dir})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"DIR|2|no documents found: the directory contains no *.yaml, *.yml or *.json files"}
	if diff := cmp.Diff(want, listed(docs, f.dir)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestDocuments_size(t *testing.T) {
	f := newFixture(t)
	fits := f.write("fits.yaml", "kind: Note\n"+strings.Repeat("#", localfile.MaxFile-len("kind: Note\n")))
	sparse := f.write("sparse.yaml", "kind: Note\n")
	if err := os.Truncate(sparse, 1<<40); err != nil {
		t.Fatal(err)
	}
	f.in = io.MultiReader(strings.NewReader("kind: Note\n"), zeros{})
	docs, err := f.app(io.Discard, io.Discard).documents().read(t.Context(), []string{fits, sparse, "-"})
	if err != nil {
		t.Fatal(err)
	}
	if docs[0].err != nil || docs[0].kind != "Note" {
		t.Errorf("a file of 16 MiB: %v", docs[0].err)
	}
	want := []string{"DIR/sparse.yaml|2|the file is larger than 16 MiB", "stdin|2|the file is larger than 16 MiB"}
	if diff := cmp.Diff(want, listed(docs[1:], f.dir)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func TestDocuments_aPipeThatIsNamedIsRead(t *testing.T) {
	f := newFixture(t)
	path := filepath.Join(f.dir, "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(path, []byte("kind: Note\n"), 0) }()
	docs, err := f.app(io.Discard, io.Discard).documents().read(t.Context(), []string{path})
	if err := errors.Join(err, <-written); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"DIR/pipe|Note|1 map[kind:Note]"}, listed(docs, f.dir)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// Endless files such as /proc/kmsg are rejected instead of blocking.
func TestDocuments_specialFilesAreRefused(t *testing.T) {
	f := newFixture(t)
	for path, want := range map[string]string{
		"/proc/kmsg": "kernel file", "/proc/self/stat": "kernel file", "/dev/zero": "neither a regular file nor a pipe", "/dev/tty": "neither a regular file nor a pipe",
	} {
		docs, err := f.app(io.Discard, io.Discard).documents().read(t.Context(), []string{path})
		if err != nil || len(docs) != 1 || docs[0].err == nil || !strings.Contains(docs[0].err.Error(), want) || docs[0].code != report.ExitUnreadable {
			t.Errorf("%s: %+v, %v", path, docs, err)
		}
	}
}
