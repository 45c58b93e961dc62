package nodeconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	filehandler "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/nodetest"
)

// claiming returns a config with claims, created at an hour; 0: unknown.
func claiming(name string, created int, claims ...string) *Config {
	c := &Config{Name: name, Source: name + ".yaml", claims: claims}
	if created > 0 {
		c.Created = time.Date(2026, 10, 15, created, 0, 0, 0, time.UTC)
	}
	return c
}

// linked returns a machine on which /link leads to /etc, /etc/l to /etc/x, /etc/dead to
// /srv/new and /etc/round to itself.
func linked(t *testing.T) *host.View {
	root := t.TempDir()
	for _, dir := range []string{"etc", "srv"} {
		if err := os.Mkdir(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{"link": "/etc", "etc/l": "x", "etc/dead": "/srv/new", "etc/round": "round"} {
		if err := os.Symlink(text, filepath.Join(root, name)); err != nil {
			t.Fatal(err)
		}
	}
	v, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = v.Close() })
	return v
}

// conflicts returns the Conflict of each config.
func conflicts(configs []*Config, view *host.View) map[*Config]error {
	claims := NewClaims(view)
	for _, c := range configs {
		claims.Set(c.Name, c)
	}
	lost := map[*Config]error{}
	for _, c := range configs {
		if err := claims.Conflict(c.Name); err != nil {
			lost[c] = err
		}
	}
	return lost
}

func TestClaims(t *testing.T) {
	invalid := func(c *Config) *Config {
		c.Err = errors.New("mode: 8888")
		return c
	}
	view := linked(t)
	for _, tt := range []struct {
		name    string
		configs []*Config
		want    []string // errors of those in conflict
	}{
		{"nothing in common", []*Config{claiming("a", 0, "path:/etc/a"), claiming("b", 0, "path:/etc/b"), claiming("c", 0)}, nil},
		{"the name decides", []*Config{claiming("b", 0, "path:/etc/x"), claiming("a", 0, "path:/etc/x")},
			[]string{"b: path:/etc/x belongs to the older NodeConfig a (a.yaml): remove it from one of them"}},
		{"the time decides before the name", []*Config{claiming("a", 2, "package:nginx"), claiming("b", 1, "package:nginx")},
			[]string{"a: package:nginx belongs to the older NodeConfig b (b.yaml): remove it from one of them"}},
		{"a time is older than none", []*Config{claiming("a", 0, "package:nginx"), claiming("b", 9, "package:nginx")},
			[]string{"a: package:nginx belongs to the older NodeConfig b (b.yaml): remove it from one of them"}},
		{"through a link", []*Config{claiming("a", 0, "path:/etc/x"), claiming("b", 0, "path:/link/x")},
			[]string{"b: path:/link/x belongs to the older NodeConfig a (a.yaml, as path:/etc/x): remove it from one of them"}},
		{"through a link, in directories to be made", []*Config{claiming("a", 0, "path:/etc/new/sub/x"), claiming("b", 0, "path:/link/new/sub/x")},
			[]string{"b: path:/link/new/sub/x belongs to the older NodeConfig a (a.yaml, as path:/etc/new/sub/x): remove it from one of them"}},
		{"written in another way", []*Config{claiming("a", 0, "path:/etc/x"), claiming("b", 0, "path:/etc/../etc//./x")},
			[]string{"b: path:/etc/../etc//./x belongs to the older NodeConfig a (a.yaml, as path:/etc/x): remove it from one of them"}},
		{"a directory nobody can find", []*Config{claiming("a", 0, "path:/etc/round/x"), claiming("b", 0, "path:/etc/round/x")},
			[]string{"b: path:/etc/round/x belongs to the older NodeConfig a (a.yaml): remove it from one of them"}},
		{"the same name elsewhere", []*Config{claiming("a", 0, "path:/etc/x"), claiming("b", 0, "path:/srv/x")}, nil},
		{"a package is no path", []*Config{claiming("a", 0, "path:/x"), claiming("b", 0, "package:/x")}, nil},
		{"one of several", []*Config{claiming("a", 0, "x"), claiming("b", 0, "w", "x"), claiming("c", 0, "w")},
			[]string{"b: x belongs to the older NodeConfig a (a.yaml): remove it from one of them"}},
		{"a link that is followed to it", []*Config{claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "path:/etc/l", "file:/etc/l")},
			[]string{"b: file:/etc/l belongs to the older NodeConfig a (a.yaml, as path:/etc/x): remove it from one of them"}},
		{"what a link leads to", []*Config{claiming("a", 0, "path:/link/l", "file:/link/l"), claiming("b", 0, "path:/etc/x")},
			[]string{"b: path:/etc/x belongs to the older NodeConfig a (a.yaml, as file:/link/l): remove it from one of them"}},
		{"what a link leads to that is not there", []*Config{claiming("a", 0, "path:/etc/dead", "file:/etc/dead"), claiming("b", 0, "path:/srv/new", "file:/srv/new")},
			[]string{"b: path:/srv/new belongs to the older NodeConfig a (a.yaml, as file:/etc/dead): remove it from one of them"}},
		{"a link that leads nowhere", []*Config{claiming("a", 0, "file:/etc/round"), claiming("b", 0, "path:/etc/round")},
			[]string{"b: path:/etc/round belongs to the older NodeConfig a (a.yaml, as file:/etc/round): remove it from one of them"}},
		{"a link itself", []*Config{claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "path:/etc/l")}, nil},
		{"an older invalid one", []*Config{invalid(claiming("a", 0, "path:/etc/x")), claiming("b", 0, "path:/etc/x")},
			[]string{"b: path:/etc/x belongs to the older NodeConfig a (a.yaml): that one is invalid or unreadable: correct or delete it first"}},
		{"a younger invalid one", []*Config{claiming("a", 0, "path:/etc/x"), invalid(claiming("b", 0, "path:/etc/x", "path:/etc/y")), claiming("c", 0, "path:/etc/y")}, nil},
		{"two parts of a file", []*Config{claiming("a", 0, "part:/etc/x", "line:^Port"), claiming("b", 0, "part:/link/l", "line:^User"), claiming("c", 0, "part:/etc/x", "block:^Port")}, nil},
		{"one part twice, through a link", []*Config{claiming("a", 0, "part:/etc/x", "line:^Port"), claiming("b", 0, "part:/link/l", "line:^Port")},
			[]string{"b: line:^Port belongs to the older NodeConfig a (a.yaml): remove it from one of them"}},
		{"the same part of two files", []*Config{claiming("a", 0, "part:/etc/x", "line:^Port"), claiming("b", 0, "part:/srv/x", "line:^Port")}, nil},
		{"a part and the whole file", []*Config{claiming("a", 0, "part:/etc/x", "line:^Port"), claiming("b", 0, "path:/link/x"), claiming("c", 0, "part:/etc/x", "line:^User")},
			[]string{"b: path:/link/x belongs to the older NodeConfig a (a.yaml, as part:/etc/x): remove it from one of them"}},
		{"the whole file and a part, which a link leads to", []*Config{claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "part:/etc/l", "line:^Port")},
			[]string{"b: part:/etc/l belongs to the older NodeConfig a (a.yaml, as path:/etc/x): remove it from one of them"}},
		{"a part, and the link to its file", []*Config{claiming("a", 0, "part:/etc/l", "line:^Port"), claiming("b", 0, "path:/etc/l")},
			[]string{"b: path:/etc/l belongs to the older NodeConfig a (a.yaml, as part:/etc/l): remove it from one of them"}},
		{"twice in one", []*Config{claiming("a", 0, "path:/etc/x", "path:/link/x")}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for range 2 {
				var got []string
				lost := conflicts(tt.configs, view)
				for _, c := range slices.SortedFunc(maps.Keys(lost), func(a, b *Config) int { return strings.Compare(a.Name, b.Name) }) {
					got = append(got, c.Name+": "+lost[c].Error())
				}
				if diff := cmp.Diff(tt.want, got); diff != "" {
					t.Errorf("conflicts (-want +got):\n%s", diff)
				}
				slices.Reverse(tt.configs) // the order must not matter
			}
		})
	}
}

// Without a machine only paths are compared.
func TestClaims_literally(t *testing.T) {
	a, b, c := claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "path:/link/x"), claiming("c", 0, "path:/etc/./x")
	lost := conflicts([]*Config{a, b, c}, nil)
	if len(lost) != 1 || lost[c] == nil {
		t.Errorf("lost: %v, want c only", lost)
	}
}

// Changed reports exactly what changed: a conflict that appears, moves or disappears.
func TestClaims_changed(t *testing.T) {
	claims := NewClaims(linked(t))
	steps := []struct {
		name string
		do   func()
		want []string
	}{
		{"alone", func() { claims.Set("b", claiming("b", 2, "path:/etc/x")) }, nil},
		{"a younger one", func() { claims.Set("c", claiming("c", 3, "path:/etc/x", "path:/etc/y")) }, []string{"c"}},
		{"the same again", func() { claims.Set("c", claiming("c", 3, "path:/etc/x", "path:/etc/y")) }, nil},
		{"an older one, through a symlink", func() { claims.Set("a", claiming("a", 1, "path:/link/x")) }, []string{"b", "c"}},
		{"nothing in common", func() { claims.Set("d", claiming("d", 4, "path:/etc/z")) }, nil},
		{"what another lost is free", func() { claims.Set("e", claiming("e", 5, "path:/etc/y")) }, nil},
		{"the oldest goes", func() { claims.Remove("a") }, []string{"b", "c"}},
		{"and claims nothing any more", func() { claims.Set("b", claiming("b", 2)) }, []string{"c", "e"}},
	}
	for _, step := range steps {
		step.do()
		if diff := cmp.Diff(step.want, claims.Changed()); diff != "" {
			t.Errorf("%s: changed (-want +got):\n%s", step.name, diff)
		}
	}
}

// After any changes the result is the same as for a new Claims with all configs.
func TestClaims_sameAsFromScratch(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 1))
		claims, now := NewClaims(nil), map[string]*Config{}
		for range 60 {
			name := string(rune('a' + r.IntN(8)))
			if r.IntN(4) == 0 {
				claims.Remove(name)
				delete(now, name)
			} else {
				var some []string
				for range r.IntN(4) {
					some = append(some, "x:"+string(rune('k'+r.IntN(6))))
				}
				now[name] = claiming(name, r.IntN(5), some...)
				claims.Set(name, now[name])
			}
			lost := conflicts(slices.Collect(maps.Values(now)), nil)
			for name, c := range now {
				if got, want := ErrorText(claims.Conflict(name)), ErrorText(lost[c]); got != want {
					t.Fatalf("seed %d: %s: got %q, want %q", seed, name, got, want)
				}
			}
		}
	}
}

// Which files are free is known only if every NodeConfig is known and none is vague.
func TestClaims_unclaimed(t *testing.T) {
	claims := NewClaims(linked(t))
	partial := claiming("c", 0, "path:/etc/c")
	partial.partial = true
	for _, step := range []struct {
		name    string
		do      func()
		want    []string
		wantErr string
	}{
		{"not all are known", func() {
			claims.Set("a", claiming("a", 0, "path:/etc/a"))
			claims.Set("b", claiming("b", 0, "path:/link/b", "package:b"))
			claims.Set("l", claiming("l", 0, "path:/srv/l", "file:/link/l"))
			claims.Set("p", claiming("p", 0, "part:/link/p", "line:x"))
		}, []string{"/etc/a", "/etc/c"}, "not all NodeConfigs of this machine are known"},
		{"all are known", func() { claims.Complete(nil, time.Time{}) }, []string{"/etc/a", "/etc/c"}, ""},
		{"one is vague", func() { claims.Set("c", partial) }, []string{"/etc/a"}, "what NodeConfig c manages is not known"},
		{"it is gone", func() { claims.Remove("c") }, []string{"/etc/a", "/etc/c"}, ""},
	} {
		step.do()
		got, err := claims.Unclaimed("a", []string{"/etc/a", "/etc/b", "/etc/c", "/etc/x", "/etc/p"})
		if diff := cmp.Diff(step.want, got); diff != "" || !strings.HasPrefix(ErrorText(err), step.wantErr) || (err == nil) != (step.wantErr == "") {
			t.Errorf("%s: error %v, want %q (-want +got):\n%s", step.name, err, step.wantErr, diff)
		}
	}
	w := newWorld(t)
	for params, want := range map[string]bool{
		"pth: /etc/a, value: x": true, "path: etc/a, value: x": true, "path: /etc/a": false,
		"path: /etc/a, value: x": false, "path: '/etc/{{ .Node.Name }}', value: x": true, "path: /etc/a, value: '{{ .Node.Name }}'": false,
	} {
		doc := nodetest.Document("a", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec: {type: setting, params: {"+params+"}}\n")
		if got := read(w.Env, []plugin.Doc{doc}).configs[0].partial; got != want {
			t.Errorf("%s: vague %v, want %v", params, got, want)
		}
	}
}

// The keys of a user are where its home is on this machine, for conflicts and for a purge.
func TestClaims_homes(t *testing.T) {
	root := t.TempDir()
	view, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = view.Close() })
	write := func(name, text string) {
		t.Helper()
		file := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write("etc/passwd", "bob:x:7:7::/srv/bob:/bin/sh\nnohome:x:8:8:::/bin/sh\n")
	write("etc/default/useradd", "# HOME=/home\nHOME=/data\n")
	write("srv/bob/.ssh/authorized_keys", "")
	for user, want := range map[string]string{"bob": "/srv/bob", "nohome": "", "eve": "/data/eve"} {
		keys := want + "/.ssh/authorized_keys"
		claims := NewClaims(view)
		claims.Complete(nil, time.Time{})
		claims.Set("u", claiming("u", 1, "user:"+user, "path:~"+user+"/.ssh/authorized_keys"))
		claims.Set("f", claiming("f", 2, "path:"+keys))
		if err := claims.Conflict("f"); err == nil {
			t.Errorf("%s: another NodeConfig can manage %s", user, keys)
		}
		claims.Remove("f")
		if free, err := claims.Unclaimed("p", []string{keys}); len(free) > 0 || err != nil {
			t.Errorf("%s: unclaimed %q, %v", user, free, err)
		}
	}
	passwd := filepath.Join(root, "etc/passwd")
	if err := errors.Join(os.Remove(passwd), os.Mkdir(passwd, 0o700)); err != nil {
		t.Fatal(err)
	}
	claims := NewClaims(view)
	claims.Complete(nil, time.Time{})
	if free, err := claims.Unclaimed("p", []string{"/srv/x"}); err == nil {
		t.Errorf("without the list of users: unclaimed %q", free)
	}
}

// claimer claims what its parameters say, separated by commas.
type claimer struct{ handler.Describer }

func (claimer) Claims(params map[string]string) []string { return strings.Split(params["claims"], ",") }

// A part of a file that is not known yet claims nothing: it would be compared with parts
// of every other file.
func TestOwned_parts(t *testing.T) {
	for claims, want := range map[string][]string{
		"part:/etc/x,line:a":           {"part:/etc/x", "line:a"},
		"part:/etc/x,line:{{ .a }}":    {"part:/etc/x"},
		"part:/{{ .a }},line:a":        {},
		"part:etc/x,line:a":            {},
		"path:/{{ .a }},package:nginx": {"package:nginx"},
		"path:~bob/.ssh,path:~/x":      {"path:~bob/.ssh"},
	} {
		if diff := cmp.Diff(want, staticClaims(claimer{}, map[string]string{"claims": claims})); diff != "" {
			t.Errorf("%s (-want +got):\n%s", claims, diff)
		}
	}
}

// A path that is longer than any valid one costs no time or memory.
func TestClaims_overlongPaths(t *testing.T) {
	w := newWorld(t)
	w.Env.Handlers.Register("file", filehandler.New())
	long := managedFile("long", "path: "+strings.Repeat("/a", 100_000)+", content: a")
	if set := read(w.Env, []plugin.Doc{long}); len(set.configs[0].claims) > 0 || set.configs[0].Err == nil {
		t.Errorf("%d claims, error %.100v: want none, and an error", len(set.configs[0].claims), set.configs[0].Err)
	}
}

// The older NodeConfig creates a directory in the same run; the younger one reaches it
// through a symlink.
func TestKind_directoryThatARunMakes(t *testing.T) {
	for _, names := range [][2]string{{"a", "b"}, {"b", "a"}} { // a is the older one, in either order
		w := newWorld(t)
		w.Env.Handlers.Register("file", filehandler.New())
		if err := os.Symlink("/opt/app", filepath.Join(w.Env.Root, "srv-link")); err != nil {
			t.Fatal(err)
		}
		docs := []plugin.Doc{managedFile("a", "path: /opt/app/f, content: older"), managedFile("b", "path: /srv-link/f, content: younger")}
		if names[0] == "b" {
			slices.Reverse(docs)
		}
		ts, err := targets(t.Context(), w.Env, docs)
		if err != nil {
			t.Fatal(err)
		}
		text := map[string]string{}
		for _, target := range ts {
			text[target.ID()] = ErrorText(drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{}).Err)
		}
		content, err := os.ReadFile(filepath.Join(w.Env.Root, "opt/app/f"))
		if string(content) != "older" || err != nil || text["a"] != "" {
			t.Errorf("%v: content %q, %v, want that of the older; errors %q", names, content, err, text)
		}
		if names[0] == "a" && !strings.Contains(text["b"], "belongs to the older NodeConfig a") {
			t.Errorf("said of the younger: %q", text["b"])
		}
	}
}

// A NodeConfig is deleted or edited during its run, which observes once more at its end.
func TestClaims_againAfterAnEdit(t *testing.T) {
	claims := NewClaims(nil)
	claims.Set("a", claiming("a", 0, "path:/x"))
	claims.Set("b", claiming("b", 0, "path:/y"))
	claims.Remove("a")
	claims.Set("b", claiming("b", 0, "path:/z"))
	claims.hostChanged("c", claiming("c", 1, "path:/x"))
	err := errors.Join(claims.recheck("a"), claims.recheck("b"), claims.Conflict("c"))
	claims.Set("d", claiming("d", 2, "path:/y"))
	if err = errors.Join(err, claims.Conflict("d")); err != nil {
		t.Errorf("what was given up still has an owner: %v", err)
	}
}

// A run makes a symlink through which an unchanged file belongs to an older NodeConfig.
func TestKind_symlinkThatARunMakes(t *testing.T) {
	w := newWorld(t)
	w.Env.Handlers.Register("file", filehandler.New())
	w.Env.Handlers.Register("link", filehandler.Link{})
	dir := filepath.Join(w.Env.Root, "srv")
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "f"), []byte("older"), 0o644)); err != nil {
		t.Fatal(err)
	}
	ts, err := targets(t.Context(), w.Env, []plugin.Doc{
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
	if string(content) != "older" || err != nil || !strings.HasPrefix(text, "a: \nb: \nc: path:/srv/f belongs to the older NodeConfig b") {
		t.Errorf("content %q, %v, want that of the older; errors:\n%s", content, err, text)
	}
}

// Many claims on one thing, and on one thing each: the cost is proportional to their
// number.
func BenchmarkClaims(b *testing.B) {
	for _, n := range []int{1000, 4000} {
		for name, claim := range map[string]func(i int) string{
			"one thing": func(int) string { return "path:/etc/x" },
			"one each":  func(i int) string { return fmt.Sprintf("path:/etc/%d", i) },
		} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				for b.Loop() {
					claims := NewClaims(nil)
					for i := range n {
						claims.Set(fmt.Sprint(i), claiming(fmt.Sprint(i), 0, claim(i)))
					}
					claims.Changed()
				}
			})
		}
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
		validate string // error for b without a machine
		apply    string
		content  string
	}{
		{"by a link", []plugin.Doc{managedFile("a", "path: /etc/x, content: a"), managedFile("b", "path: /etc/l, content: b")},
			"", "file:/etc/l belongs to the older NodeConfig a (a.yaml, as path:/etc/x): remove it from one of them", "a"},
		{"by one path", []plugin.Doc{managedFile("a", "path: /etc/x, content: a"), managedFile("b", "path: /etc/x, content: b")},
			"path:/etc/x belongs to the older NodeConfig a (a.yaml): remove it from one of them",
			"path:/etc/x belongs to the older NodeConfig a (a.yaml): remove it from one of them", "a"},
		{"the older is invalid", []plugin.Doc{managedFile("a", `path: /etc/x, content: a, mode: "8888"`), managedFile("b", "path: /etc/x, content: b")},
			"path:/etc/x belongs to the older NodeConfig a (a.yaml): that one is invalid or unreadable: correct or delete it first",
			"path:/etc/x belongs to the older NodeConfig a (a.yaml): that one is invalid or unreadable: correct or delete it first", ""},
		{"the older has a wrong key", []plugin.Doc{managedFile("a", `path: /etc/x, content: 7`), managedFile("b", "path: /etc/x, content: b")},
			"path:/etc/x belongs to the older NodeConfig a (a.yaml): that one is invalid or unreadable: correct or delete it first",
			"path:/etc/x belongs to the older NodeConfig a (a.yaml): that one is invalid or unreadable: correct or delete it first", ""},
		{"the older has no path", []plugin.Doc{managedFile("a", `content: a`), managedFile("b", "path: /etc/x, content: b")}, "", "", "b"},
		{"a link and its file", []plugin.Doc{managedFile("a", "path: /etc/x, content: a"), managedFile("b", "path: /etc/l, link: replace, content: b")}, "", "", "a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t)
			w.Env.Handlers.Register("file", filehandler.New())
			if err := os.Mkdir(filepath.Join(w.Env.Root, "etc"), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink("x", filepath.Join(w.Env.Root, "etc/l")); err != nil {
				t.Fatal(err)
			}
			if got := ErrorText(validate(t.Context(), w.Env, tt.docs)[1]); got != tt.validate {
				t.Errorf("validate: %q, want %q", got, tt.validate)
			}
			ts, err := targets(t.Context(), w.Env, tt.docs)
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
			content, err := os.ReadFile(filepath.Join(w.Env.Root, "etc/x"))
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
