package claims

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// parse reads claims of the form KIND:NAME. Those after a shared file are its parts.
func parse(texts []string) []handler.Claim {
	claims := []handler.Claim{}
	in := ""

	for _, text := range texts {
		kind, name, _ := strings.Cut(text, ":")
		claims = append(claims, handler.Claim{Kind: handler.Kind(kind), Name: name, In: in})

		if handler.Kind(kind) == handler.KindShared {
			in = name
		}
	}

	return claims
}

// claiming returns a config with claims, created at an hour; 0: unknown.
func claiming(name string, created int, claims ...string) *Claimant {
	c := &Claimant{Name: name, Source: name + ".yaml", Claims: parse(claims)}
	if created > 0 {
		c.Created = time.Date(2026, 10, 15, created, 0, 0, 0, time.UTC)
	}
	return c
}

// linked returns a host on which /link leads to /etc, /etc/l to /etc/x, /etc/dead to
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
func conflicts(configs []*Claimant, view *host.View) map[*Claimant]error {
	claims := NewRegistry(view)
	for _, c := range configs {
		claims.Set(c.Name, c)
	}
	lost := map[*Claimant]error{}
	for _, c := range configs {
		if err := claims.Conflict(c.Name); err != nil {
			lost[c] = err
		}
	}
	return lost
}

func TestClaims(t *testing.T) {
	invalid := func(c *Claimant) *Claimant {
		c.Err = errors.New("mode: 8888")
		return c
	}
	view := linked(t)
	for _, tt := range []struct {
		name    string
		configs []*Claimant
		want    []string // errors of those in conflict
	}{
		{"nothing in common", []*Claimant{claiming("a", 0, "path:/etc/a"), claiming("b", 0, "path:/etc/b"), claiming("c", 0)}, nil},
		{"the name decides", []*Claimant{claiming("b", 0, "path:/etc/x"), claiming("a", 0, "path:/etc/x")},
			[]string{"b: /etc/x belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"the time decides before the name", []*Claimant{claiming("a", 2, "package:nginx"), claiming("b", 1, "package:nginx")},
			[]string{"a: package nginx belongs to the older NodeConfig b (b.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"a time is older than none", []*Claimant{claiming("a", 0, "package:nginx"), claiming("b", 9, "package:nginx")},
			[]string{"a: package nginx belongs to the older NodeConfig b (b.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"through a link", []*Claimant{claiming("a", 0, "path:/etc/x"), claiming("b", 0, "path:/link/x")},
			[]string{"b: /link/x belongs to the older NodeConfig a (a.yaml, as /etc/x): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"through a link, in directories to be made", []*Claimant{claiming("a", 0, "path:/etc/new/sub/x"), claiming("b", 0, "path:/link/new/sub/x")},
			[]string{"b: /link/new/sub/x belongs to the older NodeConfig a (a.yaml, as /etc/new/sub/x): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"written in another way", []*Claimant{claiming("a", 0, "path:/etc/x"), claiming("b", 0, "path:/etc/../etc//./x")},
			[]string{"b: /etc/../etc//./x belongs to the older NodeConfig a (a.yaml, as /etc/x): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"a directory nobody can find", []*Claimant{claiming("a", 0, "path:/etc/round/x"), claiming("b", 0, "path:/etc/round/x")},
			[]string{"b: /etc/round/x belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"the same name elsewhere", []*Claimant{claiming("a", 0, "path:/etc/x"), claiming("b", 0, "path:/srv/x")}, nil},
		{"a package is no path", []*Claimant{claiming("a", 0, "path:/x"), claiming("b", 0, "package:/x")}, nil},
		{"one of several", []*Claimant{claiming("a", 0, "port:x"), claiming("b", 0, "port:w", "port:x"), claiming("c", 0, "port:w")},
			[]string{"b: port x belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"a link that is followed to it", []*Claimant{claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "path:/etc/l", "file:/etc/l")},
			[]string{"b: /etc/l belongs to the older NodeConfig a (a.yaml, as /etc/x): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"what a link leads to", []*Claimant{claiming("a", 0, "path:/link/l", "file:/link/l"), claiming("b", 0, "path:/etc/x")},
			[]string{"b: /etc/x belongs to the older NodeConfig a (a.yaml, as /link/l): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"what a link leads to that is not there", []*Claimant{claiming("a", 0, "path:/etc/dead", "file:/etc/dead"), claiming("b", 0, "path:/srv/new", "file:/srv/new")},
			[]string{"b: /srv/new belongs to the older NodeConfig a (a.yaml, as /etc/dead): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"a link that leads nowhere", []*Claimant{claiming("a", 0, "file:/etc/round"), claiming("b", 0, "path:/etc/round")},
			[]string{"b: /etc/round belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"a link itself", []*Claimant{claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "path:/etc/l")}, nil},
		{"an older invalid one", []*Claimant{invalid(claiming("a", 0, "path:/etc/x")), claiming("b", 0, "path:/etc/x")},
			[]string{"b: /etc/x belongs to the older NodeConfig a (a.yaml): that NodeConfig is invalid or unreadable: correct or delete it first"}},
		{"a younger invalid one", []*Claimant{claiming("a", 0, "path:/etc/x"), invalid(claiming("b", 0, "path:/etc/x", "path:/etc/y")), claiming("c", 0, "path:/etc/y")}, nil},
		{"two parts of a file", []*Claimant{claiming("a", 0, "shared:/etc/x", "line:^Port"), claiming("b", 0, "shared:/link/l", "line:^User"), claiming("c", 0, "shared:/etc/x", "block:^Port")}, nil},
		{"one part twice, through a link", []*Claimant{claiming("a", 0, "shared:/etc/x", "line:^Port"), claiming("b", 0, "shared:/link/l", "line:^Port")},
			[]string{"b: line ^Port belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"the same part of two files", []*Claimant{claiming("a", 0, "shared:/etc/x", "line:^Port"), claiming("b", 0, "shared:/srv/x", "line:^Port")}, nil},
		{"a part and the whole file", []*Claimant{claiming("a", 0, "shared:/etc/x", "line:^Port"), claiming("b", 0, "path:/link/x"), claiming("c", 0, "shared:/etc/x", "line:^User")},
			[]string{"b: /link/x belongs to the older NodeConfig a (a.yaml, as /etc/x): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"the whole file and a part, which a link leads to", []*Claimant{claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "shared:/etc/l", "line:^Port")},
			[]string{"b: /etc/l belongs to the older NodeConfig a (a.yaml, as /etc/x): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"a part, and the link to its file", []*Claimant{claiming("a", 0, "shared:/etc/l", "line:^Port"), claiming("b", 0, "path:/etc/l")},
			[]string{"b: /etc/l belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"}},
		{"twice in one", []*Claimant{claiming("a", 0, "path:/etc/x", "path:/link/x")}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for range 2 {
				var got []string
				lost := conflicts(tt.configs, view)
				for _, c := range slices.SortedFunc(maps.Keys(lost), func(a, b *Claimant) int { return strings.Compare(a.Name, b.Name) }) {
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

// Without a host only paths are compared.
func TestClaims_literally(t *testing.T) {
	a, b, c := claiming("a", 0, "path:/etc/x", "file:/etc/x"), claiming("b", 0, "path:/link/x"), claiming("c", 0, "path:/etc/./x")
	lost := conflicts([]*Claimant{a, b, c}, nil)
	if len(lost) != 1 || lost[c] == nil {
		t.Errorf("lost: %v, want c only", lost)
	}
}

// Changed reports exactly what changed: a conflict that appears, moves or disappears.
func TestClaims_changed(t *testing.T) {
	claims := NewRegistry(linked(t))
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
		claims, now := NewRegistry(nil), map[string]*Claimant{}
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
				if got, want := fmt.Sprint(claims.Conflict(name)), fmt.Sprint(lost[c]); got != want {
					t.Fatalf("seed %d: %s: got %q, want %q", seed, name, got, want)
				}
			}
		}
	}
}

// Which files are free is known only if every NodeConfig is known and none is partial.
func TestClaims_unclaimed(t *testing.T) {
	claims := NewRegistry(linked(t))
	partial := claiming("c", 0, "path:/etc/c")
	partial.Partial = true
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
			claims.Set("p", claiming("p", 0, "shared:/link/p", "line:x"))
		}, []string{"/etc/c"}, "some NodeConfigs of this host are unknown"},
		{"all are known", func() { claims.Complete(nil, time.Time{}) }, []string{"/etc/c"}, ""},
		{"one is vague", func() { claims.Set("c", partial) }, nil, "the resources of NodeConfig c are unknown"},
		{"it is gone", func() { claims.Remove("c") }, []string{"/etc/c"}, ""},
	} {
		step.do()
		got, err := claims.Unclaimed([]string{"/etc/a", "/etc/b", "/etc/c", "/etc/x", "/etc/p"})
		if diff := cmp.Diff(step.want, got); diff != "" || !strings.HasPrefix(fmt.Sprint(err), step.wantErr) || (err == nil) != (step.wantErr == "") {
			t.Errorf("%s: error %v, want %q (-want +got):\n%s", step.name, err, step.wantErr, diff)
		}
	}
}

// The keys of a user are where its home is on this host, for conflicts and for a purge.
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
		claims := NewRegistry(view)
		claims.Complete(nil, time.Time{})
		claims.Set("u", claiming("u", 1, "user:"+user, "path:~"+user+"/.ssh/authorized_keys"))
		claims.Set("f", claiming("f", 2, "path:"+keys))
		if err := claims.Conflict("f"); err == nil {
			t.Errorf("%s: another NodeConfig can manage %s", user, keys)
		}
		claims.Remove("f")
		if free, err := claims.Unclaimed([]string{keys}); len(free) > 0 || err != nil {
			t.Errorf("%s: unclaimed %q, %v", user, free, err)
		}
	}
	passwd := filepath.Join(root, "etc/passwd")
	if err := errors.Join(os.Remove(passwd), os.Mkdir(passwd, 0o700)); err != nil {
		t.Fatal(err)
	}
	claims := NewRegistry(view)
	claims.Complete(nil, time.Time{})
	if free, err := claims.Unclaimed([]string{"/srv/x"}); err == nil {
		t.Errorf("without the list of users: unclaimed %q", free)
	}
}

// A part of a file that is not known yet claims nothing: it would be compared with parts
// of every other file.
func TestOwned_parts(t *testing.T) {
	for claims, want := range map[string][]string{
		"shared:/etc/x,line:a":         {"shared:/etc/x", "line:a"},
		"shared:/etc/x,line:{{ .a }}":  {"shared:/etc/x"},
		"shared:/{{ .a }},line:a":      {},
		"shared:etc/x,line:a":          {},
		"path:/{{ .a }},package:nginx": {"package:nginx"},
		"path:~bob/.ssh,path:~/x":      {"path:~bob/.ssh"},
	} {
		if diff := cmp.Diff(parse(want), Known(parse(strings.Split(claims, ",")))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", claims, diff)
		}
	}
}

// A NodeConfig is deleted or edited during its run, which observes once more at its end.
func TestClaims_againAfterAnEdit(t *testing.T) {
	claims := NewRegistry(nil)
	claims.Set("a", claiming("a", 0, "path:/x"))
	claims.Set("b", claiming("b", 0, "path:/y"))
	claims.Remove("a")
	claims.Set("b", claiming("b", 0, "path:/z"))
	claims.Set("c", claiming("c", 1, "path:/x"))
	claims.HostChanged("a")
	claims.HostChanged("b")
	err := errors.Join(claims.Recheck("a"), claims.Recheck("b"), claims.Conflict("c"))
	claims.Set("d", claiming("d", 2, "path:/y"))
	if err = errors.Join(err, claims.Conflict("d")); err != nil {
		t.Errorf("what was released still has an owner: %v", err)
	}
}

// The cost must be linear, for both shared and distinct resources.
func BenchmarkClaims(b *testing.B) {
	for _, n := range []int{1000, 4000} {
		for name, claim := range map[string]func(i int) string{
			"one thing": func(int) string { return "path:/etc/x" },
			"one each":  func(i int) string { return fmt.Sprintf("path:/etc/%d", i) },
		} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				for b.Loop() {
					claims := NewRegistry(nil)
					for i := range n {
						claims.Set(fmt.Sprint(i), claiming(fmt.Sprint(i), 0, claim(i)))
					}
					claims.Changed()
				}
			})
		}
	}
}

// Where case makes no difference, the name in the directory may differ from the claimed
// one. Two hard links stand for that here.
func TestClaims_unclaimedWithoutCase(t *testing.T) {
	root := t.TempDir()
	write := func(name string) error { return os.WriteFile(filepath.Join(root, name), nil, 0o600) }
	if err := errors.Join(write("job"), os.Link(filepath.Join(root, "job"), filepath.Join(root, "Job")), write("other"), write("Other"), write("THIRD")); err != nil {
		t.Fatal(err)
	}
	view, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = view.Close() })
	claims := NewRegistry(view)
	claims.Set("a", claiming("a", 0, "path:/Job", "path:/Other", "path:/third"))
	claims.Complete(nil, time.Time{})
	free, err := claims.Unclaimed([]string{"/job", "/other", "/THIRD"})
	if diff := cmp.Diff([]string{"/other", "/THIRD"}, free); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

// A symlink stays if a claimed path leads through it, also in several steps.
func TestClaims_unclaimedSymlinks(t *testing.T) {
	claims := NewRegistry(linked(t)) // /link leads to /etc, /etc/dead to /srv/new
	claims.Set("a", claiming("a", 0, "path:/link/dead/x"))
	claims.Complete(nil, time.Time{})
	free, err := claims.Unclaimed([]string{"/link", "/etc/dead", "/etc/l", "/etc/round"})
	if diff := cmp.Diff([]string{"/etc/l", "/etc/round"}, free); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
