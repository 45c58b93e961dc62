package doctest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/golden"
)

func TestMatches(t *testing.T) {
	for _, tt := range []struct {
		name    string
		shown   string
		printed string
		want    bool
	}{
		{"the same", "a\nb\n", "a\nb\n", true},
		{"another word", "web Running\n", "web Stopped\n", false},
		{"another number", "2 ready\n", "1 ready\n", false},
		{"a further line", "a\n", "a\nb\n", false},
		{"a missing line", "a\nb\n", "b\n", false},
		{"nothing shown", "", "a\n", false},
		{"another age", "motd  9s   ok\n", "motd  1m12s  ok\n", true},
		{"another time", "2026-01-02T03:04:05Z\n", "2027-11-12T13:14:15.6+01:00\n", true},
		{"other progress", "Waiting: 1 MiB\ndone\n", "Waiting: 2 MiB\nWaiting: 3 MiB\ndone\n", true},
		{"only progress", "Waiting: 1 MiB\ndone\n", "Waiting: 1 MiB\n", false},
		{"elided lines", "a\n…\nd\n", "a\nb\nc\nd\n", true},
		{"no lines to elide", "a\n…\nd\n", "a\nd\n", true},
		{"elided words", "a … d\n", "a b c d\n", true},
		{"words do not span lines", "a…d\n", "a\nd\n", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := matches(tt.shown, tt.printed); got != tt.want {
				t.Errorf("matches(%q, %q) = %t", tt.shown, tt.printed, got)
			}
		})
	}
}

// errorRecorder is a test that only records its errors.
type errorRecorder struct {
	testing.TB
	errors []string
}

func (r *errorRecorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

// writePage writes a page in which ~~~ stands for a fence.
func writePage(t *testing.T, content string) string {
	t.Helper()

	path := filepath.Join(t.TempDir(), "page.md")
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(content, "~~~", "```")), 0o644); err != nil {
		t.Fatal(err)
	}

	return path
}

func runScript(t *testing.T, text Text) (string, error) {
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", text.Script()).CombinedOutput()

	return string(out), err
}

const stalePage = `# Page

## First

~~~sh
word=new
echo $word
~~~

~~~text
old
~~~

~~~sh
printf 'not shown'
~~~

~~~sh
echo $word again
~~~

~~~text
~~~

## Second

~~~sh
exit 1
~~~
`

func TestCheck_reportsAndUpdatesStaleOutput(t *testing.T) {
	path := writePage(t, stalePage)
	section := read(t, path, "First")

	printed, err := runScript(t, section)
	if err != nil {
		t.Fatal(err)
	}

	recorder := &errorRecorder{TB: t}
	section.Check(recorder, printed)
	if len(recorder.errors) != 2 {
		t.Errorf("want two errors, got %q", recorder.errors)
	}

	*golden.Update = true
	defer func() { *golden.Update = false }()
	section.Check(t, printed)

	want := strings.NewReplacer("~~~text\nold\n", "```text\nnew\n", "~~~text\n", "```text\nnew again\n", "~~~", "```").
		Replace(stalePage)
	if diff := cmp.Diff(want, read(t, path, "").content); diff != "" {
		t.Errorf("the updated page (-want +got):\n%s", diff)
	}
}

func TestScript_requiresTheExitStatus(t *testing.T) {
	for status, wantErr := range map[int]bool{0: true, 13: true, 14: false} {
		path := writePage(t, fmt.Sprintf("<!-- exits with 14 -->\n~~~sh\n(exit %d)\n~~~\n", status))

		if _, err := runScript(t, read(t, path, "")); (err != nil) != wantErr {
			t.Errorf("a command that exits with %d: %v", status, err)
		}
	}
}
