package nodeconfig

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	filehandler "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestConfig_partialClaims(t *testing.T) {
	f := newFixture(t)
	for params, want := range map[string]bool{
		"pth: /etc/a, value: x": true, "path: etc/a, value: x": true, "path: /etc/a": false,
		"path: /etc/a, value: x": false, "path: '/etc/{{ .Node.Name }}', value: x": true, "path: /etc/a, value: '{{ .Node.Name }}'": false,
	} {
		doc := nodetest.Document("a", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec: {type: setting, params: {"+params+"}}\n")
		if got := read(t.Context(), f.Env, []plugin.Doc{doc}).configs[0].partial; got != want {
			t.Errorf("%s: vague %v, want %v", params, got, want)
		}
	}
}

// A path that is longer than any valid one costs no time or memory.
func TestClaims_overlongPaths(t *testing.T) {
	f := newFixture(t)
	f.Env.Handlers.Register("file", filehandler.New())
	long := managedFile("long", "path: "+strings.Repeat("/a", 100_000)+", content: a")
	if set := read(t.Context(), f.Env, []plugin.Doc{long}); len(set.configs[0].claims) > 0 || set.configs[0].Err == nil {
		t.Errorf("%d claims, error %.100v: want none, and an error", len(set.configs[0].claims), set.configs[0].Err)
	}
}

// The older NodeConfig creates a directory in the same run; the younger one reaches it
// through a symlink.
func TestKind_directoryThatARunMakes(t *testing.T) {
	for _, names := range [][2]string{{"a", "b"}, {"b", "a"}} { // a is the older one, in either order
		f := newFixture(t)
		f.Env.Handlers.Register("file", filehandler.New())
		if err := os.Symlink("/opt/app", filepath.Join(f.Env.Root, "srv-link")); err != nil {
			t.Fatal(err)
		}
		docs := []plugin.Doc{managedFile("a", "path: /opt/app/f, content: older"), managedFile("b", "path: /srv-link/f, content: younger")}
		if names[0] == "b" {
			slices.Reverse(docs)
		}
		ts, err := targets(t.Context(), f.Env, docs)
		if err != nil {
			t.Fatal(err)
		}
		text := map[string]string{}
		for _, target := range ts {
			text[target.ID()] = ErrorText(drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{}).Err)
		}
		content, err := os.ReadFile(filepath.Join(f.Env.Root, "opt/app/f"))
		if string(content) != "older" || err != nil || text["a"] != "" {
			t.Errorf("%v: content %q, %v, want that of the older; errors %q", names, content, err, text)
		}
		if names[0] == "a" && !strings.Contains(text["b"], "belongs to the older NodeConfig a") {
			t.Errorf("error of the younger: %q", text["b"])
		}
	}
}

// A run makes a symlink through which an unchanged file belongs to an older NodeConfig.
func TestKind_symlinkThatARunMakes(t *testing.T) {
	f := newFixture(t)
	f.Env.Handlers.Register("file", filehandler.New())
	f.Env.Handlers.Register("link", filehandler.Link{})
	dir := filepath.Join(f.Env.Root, "srv")
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "f"), []byte("older"), 0o644)); err != nil {
		t.Fatal(err)
	}
	ts, err := targets(t.Context(), f.Env, []plugin.Doc{
		nodetest.Document("a.yaml", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\n"+
			"metadata: {name: a}\nspec: {type: link, params: {path: /by, target: /srv}}\n"),
		managedFile("b", "path: /by/f, content: older"), managedFile("c", "path: /srv/f, content: younger"),
	})
	if err != nil {
		t.Fatal(err)
	}
	text := ""
	for _, target := range ts {
		text += target.ID() + ": " + ErrorText(drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{}).Err) + "\n"
	}
	content, err := os.ReadFile(filepath.Join(dir, "f"))
	if string(content) != "older" || err != nil || !strings.HasPrefix(text, "a: \nb: \nc: /srv/f belongs to the older NodeConfig b") {
		t.Errorf("content %q, %v, want that of the older; errors:\n%s", content, err, text)
	}
}

func managedFile(name, params string) plugin.Doc {
	return nodetest.Document(name+".yaml", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\n"+
		"metadata: {name: "+name+"}\nspec: {type: file, params: {"+params+"}}\n")
}

// A conflict over one file is reported, even if one NodeConfig is invalid, and the
// younger one changes nothing.
func TestKind_oneFile(t *testing.T) {
	for _, tt := range []struct {
		name     string
		docs     []plugin.Doc
		validate string // error for b without a host
		apply    string
		content  string
	}{
		{"by a link", []plugin.Doc{managedFile("a", "path: /etc/x, content: a"), managedFile("b", "path: /etc/l, content: b")},
			"", "/etc/l belongs to the older NodeConfig a (a.yaml, as /etc/x): remove it from one of the NodeConfigs, or declare it identically in both", "a"},
		{"by one path", []plugin.Doc{managedFile("a", "path: /etc/x, content: a"), managedFile("b", "path: /etc/x, content: b")},
			"/etc/x belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both",
			"/etc/x belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both", "a"},
		{"the older is invalid", []plugin.Doc{managedFile("a", `path: /etc/x, content: a, mode: "8888"`), managedFile("b", "path: /etc/x, content: b")},
			"/etc/x belongs to the older NodeConfig a (a.yaml): that NodeConfig is invalid or unreadable: correct or delete it first",
			"/etc/x belongs to the older NodeConfig a (a.yaml): that NodeConfig is invalid or unreadable: correct or delete it first", ""},
		{"the older has a wrong key", []plugin.Doc{managedFile("a", `path: /etc/x, content: 7`), managedFile("b", "path: /etc/x, content: b")},
			"/etc/x belongs to the older NodeConfig a (a.yaml): that NodeConfig is invalid or unreadable: correct or delete it first",
			"/etc/x belongs to the older NodeConfig a (a.yaml): that NodeConfig is invalid or unreadable: correct or delete it first", ""},
		{"the older has no path", []plugin.Doc{managedFile("a", `content: a`), managedFile("b", "path: /etc/x, content: b")}, "", "", "b"},
		{"a link and its file", []plugin.Doc{managedFile("a", "path: /etc/x, content: a"), managedFile("b", "path: /etc/l, link: replace, content: b")}, "", "", "a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			f.Env.Handlers.Register("file", filehandler.New())
			if err := os.Mkdir(filepath.Join(f.Env.Root, "etc"), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink("x", filepath.Join(f.Env.Root, "etc/l")); err != nil {
				t.Fatal(err)
			}
			if got := ErrorText(validate(t.Context(), f.Env, tt.docs)[1]); got != tt.validate {
				t.Errorf("validate: %q, want %q", got, tt.validate)
			}
			ts, err := targets(t.Context(), f.Env, tt.docs)
			if err != nil {
				t.Fatal(err)
			}
			var got string
			for _, target := range ts {
				got = ErrorText(drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{}).Err)
			}
			if got != tt.apply {
				t.Errorf("apply: %q, want %q", got, tt.apply)
			}
			content, err := os.ReadFile(filepath.Join(f.Env.Root, "etc/x"))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
			if string(content) != tt.content {
				t.Errorf("content %q, want %q", content, tt.content)
			}
		})
	}
}

func TestFileName(t *testing.T) {
	if got := FileName("web.nginx"); got != "web.nginx.json" {
		t.Errorf("fileName = %q", got)
	}
	long := strings.Repeat("a", 253)
	if got := FileName(long); len(got) > 255 || !strings.HasSuffix(got, ".json") || got == FileName(long[:252]) {
		t.Errorf("fileName of 253 letters = %q", got)
	}
}
