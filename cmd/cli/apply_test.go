package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func TestApply_output(t *testing.T) {
	tests := []struct {
		name    string
		have    map[string]string
		docs    string
		args    []string
		want    int
		wantOut string
		wantErr string
		after   map[string]string
	}{
		{
			name:    "changed and unchanged",
			have:    map[string]string{"b": "two"},
			docs:    "kind: Note\nname: a\nwant: one\n---\nkind: Note\nname: b\nwant: two\n",
			wantOut: "changed   a\nunchanged b\n",
			after:   map[string]string{"a": "one", "b": "two"},
		},
		{
			name:    "a dry run reports its steps and changes nothing",
			have:    map[string]string{"b": "two"},
			docs:    "kind: Note\nname: a\nwant: one\n---\nkind: Note\nname: b\nwant: two\n",
			args:    []string{"--dry-run"},
			wantOut: "would change a\n  would write a \"one\"\nunchanged b\n",
			after:   map[string]string{"b": "two"},
		},
		{
			name:    "a step fails, others go on",
			docs:    "kind: Note\nname: a\nwant: one\nfail: disk full\n---\nkind: Note\nname: b\nwant: two\n",
			want:    16,
			wantOut: "error     a: write a \"one\": disk full\nchanged   b\n",
			after:   map[string]string{"b": "two"},
		},
		{
			name:    "an invalid document among valid ones",
			docs:    "kind: Note\nname: a\ninvalid: bad mode,bad path\n---\nkind: Note\nname: b\nwant: two\n",
			want:    3,
			wantOut: "error     DIR/notes.yaml document 1: bad mode; bad path\nchanged   b\n",
			after:   map[string]string{"b": "two"},
		},
		{
			name:    "unreadable is worse than invalid, which is worse than failed",
			docs:    "kind: Note\nname: a\nwant: [\n",
			args:    []string{"-f", "DIR/more"},
			want:    2,
			wantOut: "error     DIR/notes.yaml: not valid YAML: line 3: did not find expected node content\nerror     DIR/more: no such file or directory\n",
		},
		{
			name:    "a noted drift is refused",
			docs:    "kind: Note\nname: a\nwant: one\nremark: ask first\n",
			want:    16,
			wantOut: "error     a: cannot change text: ask first\n",
		},
		{
			name:    "a dry run shows refusals",
			docs:    "kind: Note\nname: a\nwant: one\nremark: ask first\n",
			args:    []string{"--dry-run"},
			want:    16,
			wantOut: "error     a: cannot change text: ask first\n",
		},
		{
			name:    "what can only be compared cannot be applied",
			docs:    "version: 1\n",
			want:    16,
			wantOut: "error     instance: kind Instance does not support apply: use keel diff\n",
		},
		{
			name:    "a skipped field has a reason",
			docs:    "kind: Note\nname: a\nwant: one\nskip: suspended\n",
			wantOut: "unchanged a: suspended\n",
		},
		{
			name:    "handed to an agent",
			docs:    "kind: Order\nname: a\n",
			wantOut: "changed   order/a\n",
			after:   map[string]string{"a": "ordered"},
		},
		{
			name:    "handed to an agent, each with its own result",
			have:    map[string]string{"b": "ordered"},
			docs:    "kind: Order\nname: a\n---\nkind: Order\nname: b\n---\nkind: Order\ninvalid: bad\n",
			want:    3,
			wantOut: "error     DIR/notes.yaml document 3: bad\nchanged   order/a\nunchanged order/b\n",
			after:   map[string]string{"a": "ordered", "b": "ordered"},
		},
		{
			name:    "handed to an agent, dry",
			docs:    "kind: Order\nname: a\n",
			args:    []string{"--dry-run"},
			wantOut: "would change order/a\n  would order a\n",
		},
		{
			name:    "a conflict on the agent",
			docs:    "kind: Order\nname: a\nfail: is taken\n---\nkind: Order\nname: b\nbroken: no response\n",
			want:    31,
			wantOut: "error     order/a: is taken\nerror     order/b: no response\n",
		},
		{
			name:    "an unresponsive agent",
			docs:    "kind: Order\nname: a\nbroken: no response\n",
			want:    32,
			wantOut: "error     order/a: no response\n",
		},
		{
			name:    "an unknown kind lists the known ones",
			docs:    "kind: Nota\nname: a\n",
			want:    3,
			wantOut: "error     DIR/notes.yaml: unknown kind \"Nota\": use Instance, Note or Order\n",
		},
		{
			name:    "escape sequences do not reach the terminal",
			docs:    "kind: Note\nname: \"a\\e[2J\"\nwant: one\nfail: \"line\\nbreak\\a\"\n",
			want:    16,
			wantOut: `error     a\x1b[2J: write a\x1b[2J "one": line; break\a` + "\n",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			if tt.have != nil {
				f.have = tt.have
			}
			args := []string{"apply", "--root", f.dir, "-f", f.write("notes.yaml", tt.docs)}
			for _, arg := range tt.args {
				args = append(args, strings.ReplaceAll(arg, "DIR", f.dir))
			}
			code, out, errs := f.run(args...)
			if code != tt.want {
				t.Errorf("exit %d, want %d", code, tt.want)
			}
			if diff := cmp.Diff(tt.wantOut, strings.ReplaceAll(out, f.dir, "DIR")); diff != "" {
				t.Errorf("standard output (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.wantErr, strings.ReplaceAll(errs, f.dir, "DIR")); diff != "" {
				t.Errorf("standard error (-want +got):\n%s", diff)
			}
			if tt.after == nil {
				tt.after = map[string]string{}
			}
			if diff := cmp.Diff(tt.after, f.have); diff != "" {
				t.Errorf("machine afterwards (-want +got):\n%s", diff)
			}
		})
	}
}

func TestApply_json(t *testing.T) {
	f := newFixture(t)
	file := f.write("notes.yaml", "kind: Note\nname: a\nwant: \"<é>\"\n---\nkind: Note\nname: b\nwant: x\nfail: disk full\n")
	code, out, _ := f.run("apply", "--root", f.dir, "-o", "json", "-f", file)
	if code != 16 {
		t.Errorf("exit %d, want 16", code)
	}
	want := `{
  "root": "` + f.dir + `",
  "dry_run": false,
  "results": [
    {
      "target": "a",
      "result": "changed",
      "changed": true,
      "steps": [
        {
          "text": "write a \"<\u00e9>\"",
          "result": "changed",
          "error": ""
        }
      ],
      "error": "",
      "reason": ""
    },
    {
      "target": "b",
      "result": "error",
      "changed": false,
      "steps": [
        {
          "text": "write b \"x\"",
          "result": "failed",
          "error": "disk full"
        }
      ],
      "error": "write b \"x\": disk full",
      "reason": ""
    }
  ],
  "counts": {
    "changed": 1,
    "unchanged": 0,
    "would_change": 0,
    "error": 1,
    "not_started": 0
  },
  "exit_code": 16
}
`
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
}

func TestApply_rootOfThisMachineNeedsUID0(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("/", link); err != nil {
		t.Fatal(err)
	}
	for _, root := range []string{"/", "//", "/../", "/usr/..", link, link + "/."} {
		t.Run(root, func(t *testing.T) {
			f := newFixture(t)
			f.uid = 1000
			file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n")
			code, out, errs := f.run("apply", "-f", file, "--root", root)
			if code != 15 || out != "" || !strings.Contains(errs, "requires root") {
				t.Errorf("exit %d, want 15; out %q, err %q", code, out, errs)
			}
			if len(f.have) > 0 {
				t.Errorf("it was changed: %v", f.have)
			}
			if code, out, errs := f.run("apply", "-f", file, "--root", root, "--dry-run"); code != 0 || !strings.HasPrefix(out, "would change a\n") {
				t.Errorf("dry run: exit %d, out %q, err %q", code, out, errs)
			}
		})
	}
}

// Only a change of this host needs uid 0 and the lock.
func TestApply_toAnAgentWithoutUID0(t *testing.T) {
	f := newFixture(t)
	f.uid = 1000
	file := f.write("orders.yaml", "kind: Order\nname: a\n")
	if code, out, errs := f.run("apply", "-f", file); code != 0 || out != "changed   order/a\n" {
		t.Errorf("exit %d, out %q, err %q", code, out, errs)
	}
	file = f.write("both.yaml", "kind: Order\nname: b\n---\nkind: Note\nname: c\nwant: one\n")
	if code, out, errs := f.run("apply", "-f", file); code != 15 || out != "" || len(f.have) != 1 {
		t.Errorf("exit %d, out %q, err %q, changed %v", code, out, errs, f.have)
	}
}

func TestApply_withoutUID0AnotherRootIsTried(t *testing.T) {
	f := newFixture(t)
	f.uid = 1000
	code, out, errs := f.run("apply", "-f", f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n"), "--root", f.dir)
	if code != 0 || out != "changed   a\n" {
		t.Errorf("exit %d, out %q, err %q", code, out, errs)
	}
}

func TestApply_wrongRoot(t *testing.T) {
	f := newFixture(t)
	file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n")
	tests := []struct {
		name, root string
		want       int
		wantErr    string
	}{
		{"missing", f.dir + "/none", 2, "Error: root " + f.dir + "/none: no such file or directory: specify the host's root directory with --root; / is the local host\n"},
		{"a file", file, 2, "Error: root " + file + ": the path is not a directory\n"},
		{"empty", "", 1, "Usage: keel apply -f FILE|DIR|- [flags]\nError: --root is empty: specify the host's root directory, or /\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			code, out, errs := f.run("apply", "-f", file, "--root", tt.root)
			if code != tt.want || out != "" || errs != tt.wantErr {
				t.Errorf("exit %d, want %d; out %q, err %q, want %q", code, tt.want, out, errs, tt.wantErr)
			}
		})
	}
}

func TestApply_lockTimeout(t *testing.T) {
	f := newFixture(t)
	file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n")
	tree, err := host.OpenTree(f.dir)
	if err != nil {
		t.Fatal(err)
	}
	unlock, err := tree.Lock(t.Context(), "another run")
	if err != nil {
		t.Fatal(err)
	}
	code, out, _ := f.run("apply", "-f", file, "--root", f.dir, "--lock-timeout", "60ms")
	want := fmt.Sprintf("error     a: the lock of root %s is held by process %d (another run) (waited 60ms): "+
		"retry when the lock is released, or wait longer with --lock-timeout\n", f.dir, os.Getpid())
	if code != 16 || out != want {
		t.Errorf("exit %d, want 16; out %q", code, out)
	}
	if len(f.have) > 0 {
		t.Errorf("it was changed: %v", f.have)
	}
	if code, out, _ := f.run("apply", "-f", file, "--root", f.dir, "--lock-timeout", "0"); code != 16 || out != strings.Replace(want, "60ms", "0s", 1) {
		t.Errorf("without time to wait: exit %d, want 16; out %q", code, out)
	}
	if code, out, _ := f.run("apply", "-f", file, "--root", f.dir, "--dry-run"); code != 0 {
		t.Errorf("a dry run needs no lock: exit %d, out %q", code, out)
	}
	unlock()
	if code, out, _ := f.run("apply", "-f", file, "--root", f.dir, "--lock-timeout", "0"); code != 0 || out != "changed   a\n" {
		t.Errorf("exit %d, out %q", code, out)
	}
	if err := tree.Close(); err != nil {
		t.Error(err)
	}
}

func TestApply_notesAreWarnings(t *testing.T) {
	f := newFixture(t)
	file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n")
	tree, err := host.OpenTree(f.dir)
	if err != nil {
		t.Fatal(err)
	}
	// After two seconds the lock reports its holder in a note.
	unlock, err := tree.Lock(t.Context(), "another run")
	if err != nil {
		t.Fatal(err)
	}
	code, _, errs := f.run("apply", "-f", file, "--root", f.dir, "--lock-timeout", "2500ms")
	if want := "Warning: a: waiting for the lock of this machine, held by "; code != 16 || !strings.HasPrefix(errs, want) {
		t.Errorf("exit %d, err %q, want %q", code, errs, want)
	}
	unlock()
	if err := tree.Close(); err != nil {
		t.Error(err)
	}
}

// A backend stores no part of a set, and prunes nothing, while a document is missing.
func TestApply_tellsTheBackendOfMissingDocuments(t *testing.T) {
	for other, complete := range map[string]bool{"kind: Order\nname: b": true, "kind: Order\ninvalid: bad": false, "{": false} {
		f := newFixture(t)
		f.run("apply", "--root", f.dir, "-f", f.write("a.yaml", "kind: Order\nname: a"), "-f", f.write("b.yaml", other))

		if (f.env.ReadErr == nil) != complete {
			t.Errorf("%q: got %v", other, f.env.ReadErr)
		}
	}
}

func TestApply_changesNothingWithoutItsSafeguards(t *testing.T) {
	for flag, changes := range map[string]bool{
		"--confirm-within=0":    true,
		"--allow-lockout":       true,
		"--confirm-within=soon": false,
		"--confirm-within=1m":   false, // this root has no timers
	} {
		f := newFixture(t)

		code, out, errs := f.run("apply", flag, "--root", f.dir, "-f", f.write("a.yaml", "kind: Note\nname: a\nwant: one"))
		if (code == 0) != changes || (f.have["a"] == "one") != changes {
			t.Errorf("%s: exit %d: %s%s", flag, code, out, errs)
		}

		if changes && (f.env.Recorder == nil || f.env.AllowLockout != (flag == "--allow-lockout")) {
			t.Errorf("%s: the backend got %+v", flag, f.env)
		}
	}
}

func TestApply_tellsAnAgentThatItsSetIsIncomplete(t *testing.T) {
	for _, invalid := range []error{nil, errors.New("invalid")} {
		got := errors.New("nothing was submitted")
		kind := plugin.Kind{
			Validate: func(context.Context, plugin.Env, []plugin.Doc) []error { return []error{nil, invalid} },
			Apply:    func(_ context.Context, env plugin.Env, _ []plugin.Doc, _ *report.Results) { got = env.ReadErr },
		}

		run := applyRun{applySettings: new(applySettings)}
		run.submit(t.Context(), []batch{{kind: kind, docs: make([]plugin.Doc, 2), indexes: []int{0, 1}}})

		if !errors.Is(got, invalid) {
			t.Errorf("got %v, want %v", got, invalid)
		}
	}
}
