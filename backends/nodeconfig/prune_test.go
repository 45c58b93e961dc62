package nodeconfig

import (
	"context"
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

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/cases"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// setUpUsedHost adds files with a history.
func setUpUsedHost(t testing.TB, dir string) {
	setUpRecipeHost(t, dir)

	contract.Files(
		"etc/kept", "kept",
		"etc/private", "by hand",
		"etc/old", "by hand",
		"etc/doomed", "by hand",
		"etc/lines", "# by hand\nPort 22\nweak 1\nstrong\nweak 2\n",
		"etc/grub", "ARGS=\"quiet a=1\" # by hand\n",
		"etc/app.toml", "# by hand\nversion = 2\n\n[debug]\nlevel = \"warn\"\n",
		"etc/jobs/old", "by hand",
		"etc/scripts/a.sh", "by hand",
	)(t, dir)
}

func newUsedHost(t *testing.T) recipeHost {
	dir := t.TempDir()
	setUpUsedHost(t, dir)

	return openRecipeHost(t, dir)
}

// listing returns the mode and content of everything in /etc.
func listing(t testing.TB, root string) map[string]string {
	t.Helper()

	all := map[string]string{}

	err := filepath.Walk(root+"/etc", func(name string, info fs.FileInfo, err error) error {
		if err == nil {
			content, _ := os.ReadFile(name)
			target, _ := os.Readlink(name)
			all[strings.TrimPrefix(name, root)] = fmt.Sprint(info.Mode(), " ", target, " ", string(content))
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return all
}

// anchor is a resource that changes nothing, because a NodeConfig needs one.
const anchor = `{type: assert, params: {command: "true"}}`

func pruned(name string, resources ...string) string {
	return nodeConfig(name, "prune: true, resources: ["+strings.Join(append(resources, anchor), ", ")+"]")
}

func unpruned(name string, resources ...string) string {
	return strings.Replace(pruned(name, resources...), "prune: true, ", "", 1)
}

// converge applies documents together, and returns the notes.
func (r recipeHost) converge(t *testing.T, docs ...string) string {
	t.Helper()

	var notes []string
	r.Env.Note = func(_, note string) { notes = append(notes, note) }

	if err := errors.Join(r.applyAll(t, docs...)...); err != nil {
		t.Fatalf("%v\n%s", err, strings.Join(docs, "---\n"))
	}

	return strings.Join(notes, "\n")
}

// diff returns the report on a document.
func (r recipeHost) diff(t *testing.T, doc string) drift.Report {
	t.Helper()

	list, err := targets(t.Context(), r.Env, []plugin.Doc{nodetest.Document("doc", doc)})
	if err != nil {
		t.Fatal(err)
	}

	res := drift.Check(t.Context(), list[0])
	if res.Err != nil {
		t.Fatal(res.Err)
	}

	return res.Before
}

// changes returns resources that can all be declared together. VALUE stands for a digit.
func changes() map[string]string {
	return map[string]string{
		"new file":      `{type: file, params: {path: /etc/new, content: "VALUE"}}`,
		"replaced file": `{type: file, params: {path: /etc/old, content: "VALUE", mode: "060VALUE"}}`,
		"removed file":  `{type: file, params: {path: /etc/doomed, ensure: absent}}`,
		"equal file":    `{type: file, params: {path: /etc/kept, content: kept}}`,
		"mode":          `{type: file, params: {path: /etc/private, mode: "060VALUE"}}`,
		"directory":     `{type: directory, params: {path: /etc/made/below}}`,
		"purge":         `{type: directory, params: {path: /etc/jobs, purge: true}}`,
		"link":          `{type: link, params: {path: /etc/link, target: "/nowhere/VALUE"}}`,
		"permissions":   `{type: permissions, params: {path: "/etc/scripts/*.sh", mode: "070VALUE"}}`,
		"new line":      `{type: line, params: {path: /etc/lines, match: ^Added, line: Added VALUE}}`,
		"replaced line": `{type: line, params: {path: /etc/lines, match: ^Port, line: Port VALUE}}`,
		"removed lines": `{type: line, params: {path: /etc/lines, match: ^weak, ensure: absent}}`,
		"created file":  `{type: line, params: {path: /etc/created, line: lineVALUE, create: true}}`,
		"block":         `{type: block, params: {path: /etc/lines, before: ^, content: [one, "VALUE"]}}`,
		"new word":      `{type: line, params: {path: /etc/grub, match: ^ARGS=, word: b=VALUE}}`,
		"replaced word": `{type: line, params: {path: /etc/grub, match: ^ARGS=, word: a=VALUE0}}`,
		"new keys":      `{type: keys, params: {path: /etc/app.toml, set: [x.y.a = VALUE, x.y.b = 2]}}`,
		"same table":    `{type: keys, params: {path: /etc/app.toml, set: x.y.c = VALUE}}`,
		"replaced key":  `{type: keys, params: {path: /etc/app.toml, set: debug.level = lVALUE}}`,
		"created keys":  `{type: keys, params: {path: /etc/new.json, set: a.b = VALUE, create: true}}`,
		"command":       `{name: ran, type: command, params: {creates: /etc/ran, command: touch etc/ran, undo: rm -f etc/ran}}`,
	}
}

func withValue(resource string, value int) string {
	return strings.ReplaceAll(resource, "VALUE", fmt.Sprint(value))
}

func expectAsBefore(t testing.TB, root string, before map[string]string) {
	t.Helper()

	if diff := cmp.Diff(before, listing(t, root)); diff != "" {
		t.Errorf("/etc (-before +after):\n%s", diff)
	}

	if left, _ := filepath.Glob(root + inventory.Dir + "/objects/*"); len(left) > 0 {
		t.Errorf("the inventory still has %v", left)
	}
}

func TestPrune_restoresEachKindOfChange(t *testing.T) {
	for name, resource := range changes() {
		t.Run(name, func(t *testing.T) {
			w := newUsedHost(t)
			before := listing(t, w.Env.Root)

			w.converge(t, pruned("one", withValue(resource, 1)))
			w.converge(t, pruned("one", withValue(resource, 2)))
			w.converge(t, pruned("one"))

			expectAsBefore(t, w.Env.Root, before)
		})
	}
}

// Resources come, go, change and move between two NodeConfigs.
func TestSoakPruneHistories(t *testing.T) {
	histories := cases.Count(10)
	if os.Getenv("KEEL_SOAK") != "" {
		histories = 500
	}

	names := slices.Sorted(maps.Keys(changes()))

	for seed := range uint64(histories) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			w := newUsedHost(t)
			before := listing(t, w.Env.Root)

			for range 4 {
				var lists [3][]string // the last is not applied

				for _, i := range random.Perm(len(names))[:8] {
					list := &lists[random.IntN(3)]
					*list = append(*list, withValue(changes()[names[i]], 1+random.IntN(2)))
				}

				w.converge(t, pruned("a", lists[0]...), pruned("b", lists[1]...))
			}

			w.converge(t, pruned("a"), pruned("b"))
			expectAsBefore(t, w.Env.Root, before)
		})
	}
}

func TestOrphaned_isReportedUntilItIsGone(t *testing.T) {
	w := newUsedHost(t)

	expect := func(want ...string) {
		t.Helper()

		report := w.diff(t, unpruned("one"))
		if got := Orphaned(report); !slices.Equal(got, want) || !report.InSync() {
			t.Errorf("got %q in %v, want %q", got, report, want)
		}
	}

	w.converge(t, unpruned("one", withValue(changes()["new file"], 1), withValue(changes()["same table"], 1), changes()["removed file"]))
	expect("/etc/new", "key x.y.c in /etc/app.toml")

	w.converge(t, unpruned("one"))
	w.expect(t, "/etc/new", "1")
	expect("/etc/new", "key x.y.c in /etc/app.toml")

	if err := os.Remove(w.Env.Root + "/etc/new"); err != nil {
		t.Fatal(err)
	}

	expect("key x.y.c in /etc/app.toml")

	// It can be pruned long after it has left.
	w.converge(t, pruned("one"))
	expect()
}

func TestOrphaned_endsWhenAnotherNodeConfigHasTheObject(t *testing.T) {
	for _, name := range []string{"new file", "new line", "directory", "same table"} {
		t.Run(name, func(t *testing.T) {
			w := newUsedHost(t)
			resource := withValue(changes()[name], 1)

			w.converge(t, unpruned("one", resource), unpruned("two", resource), unpruned("three"))
			w.converge(t, unpruned("one"), unpruned("two", resource), unpruned("three"))
			w.converge(t, unpruned("two"))

			if left := Orphaned(w.diff(t, unpruned("one"))); len(left) > 0 {
				t.Errorf("one still reports %q", left)
			}
			if left := Orphaned(w.diff(t, unpruned("two"))); len(left) != 1 {
				t.Errorf("two reports %q, want the object", left)
			}
		})
	}
}

func TestPrune_keeps(t *testing.T) {
	for name, c := range map[string]struct {
		resource string
		file     string
		content  string // what someone writes afterwards
		note     string
	}{
		"a changed file":  {"new file", "etc/new", "mine", "someone has changed it"},
		"a changed line":  {"replaced line", "etc/lines", "Port 2222\n", "someone has changed it"},
		"a changed key":   {"replaced key", "etc/app.toml", "debug.level = 'mine'\n", "someone has changed it"},
		"a changed word":  {"replaced word", "etc/grub", "ARGS=a=7\n", "someone has changed it"},
		"an equal file":   {"equal file", "etc/kept", "kept", ""},
		"data":            {"directory", "etc/made/below/data", "mine", "it is not empty"},
		"a returned file": {"removed file", "etc/doomed", "mine", "someone has changed it"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newUsedHost(t)
			w.converge(t, pruned("one", withValue(changes()[c.resource], 1)))
			contract.Files(c.file, c.content)(t, w.Env.Root)

			if notes := w.converge(t, pruned("one")); !strings.Contains(notes, c.note) {
				t.Errorf("got notes %q", notes)
			}

			w.expect(t, "/"+c.file, c.content)
		})
	}
}

func TestPrune_keepsWhatAnotherNodeConfigDeclares(t *testing.T) {
	w := newUsedHost(t)
	before := listing(t, w.Env.Root)
	resource := withValue(changes()["replaced file"], 1)

	w.converge(t, pruned("a", resource))
	w.converge(t, pruned("b", resource))
	w.converge(t, pruned("a")) // without the document of b
	w.expect(t, "/etc/old", "1")

	w.converge(t, pruned("b"))
	expectAsBefore(t, w.Env.Root, before)
}

func TestPrune_doesNotTakeARepairForACreation(t *testing.T) {
	w := newUsedHost(t)
	doc := pruned("one", changes()["equal file"])

	w.converge(t, doc)

	if err := os.Remove(w.Env.Root + "/etc/kept"); err != nil {
		t.Fatal(err)
	}

	w.converge(t, doc)
	w.converge(t, pruned("one"))
	w.expect(t, "/etc/kept", "kept")
}

func TestPrune_restoresWhatHasPassedIntoOtherHands(t *testing.T) {
	w := newUsedHost(t)
	resource := withValue(changes()["new file"], 1)

	w.converge(t, unpruned("one", resource))
	w.converge(t, unpruned("one"))
	contract.Files("etc/new", "mine")(t, w.Env.Root)

	w.converge(t, pruned("two", resource))
	w.converge(t, pruned("two"))
	w.expect(t, "/etc/new", "mine")
}

func TestPrune_waitsForTheNewAndForAllDocuments(t *testing.T) {
	for name, docs := range map[string][]string{
		"a failing resource":  {pruned("one", `{type: assert, params: {command: "false"}}`)},
		"an unknown claim":    {pruned("one"), nodeConfig("two", `type: file, params: {path: "{{ .Missing }}", content: x}`)},
		"an empty document":   {nodeConfig("one", "prune: true, resources: []")},
		"a false when":        {pruned("one", `{type: file, when: "false", params: {path: /etc/new, content: "1"}}`)},
		"a suspended object":  {strings.Replace(pruned("one"), "prune", "suspend: true, prune", 1)},
		"an object in Audit":  {strings.Replace(pruned("one"), "prune", "mode: Audit, prune", 1)},
		"a successor to come": {pruned("one"), nodeConfig("two", `suspend: true, type: file, params: {path: /etc/new, content: "2"}`)},
	} {
		w := newUsedHost(t)
		w.converge(t, pruned("one", withValue(changes()["new file"], 1)))
		w.applyAll(t, docs...)

		if _, err := os.Stat(w.Env.Root + "/etc/new"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	w := newUsedHost(t)
	w.converge(t, pruned("one", withValue(changes()["new file"], 1)))

	w.Env.ReadErr = errors.New("a file is unreadable")
	if w.applyAll(t, pruned("one"))[0] == nil {
		t.Error("it pruned with an unreadable source")
	}
}

func TestPrune_restartsTheServicesThatHaveLeftToo(t *testing.T) {
	w := newUsedHost(t)

	w.apply(t, recipe(writeConfig), "")
	w.converge(t, pruned("one"))
	w.Restarts(t, "daemon-reload", "restart a.service")

	w.converge(t, pruned("one", writeConfig))
	w.Restarts(t)
}

func TestPrune_runsTheCommandThatWatchedAnItem(t *testing.T) {
	w := newUsedHost(t)

	for _, items := range []string{"a, b", "a"} {
		w.converge(t, pruned("one",
			`{name: certs, type: file, items: [`+items+`], params: {path: "/certs/{{ .Item }}", content: "{{ .Item }}"}}`,
			`{name: bundle, type: command, params: {onChange: certs, command: cat certs/* >bundle}}`))
	}

	w.expect(t, "/bundle", "a")
}

func TestInventory_keepsNoCopyOfARemovedSecret(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s, namespace: ns}\nstringData: {key: swordfish}\n"

	withSecret := strings.Replace(pruned("one", `{type: file, params: {path: /etc/jobs/key, content: "{{ .Secrets.s.key }}"}}`),
		"prune: true", "secrets: [{namespace: ns, name: s, as: s}]", 1)

	for name, removal := range map[string][]string{
		"pruned": {pruned("one")},
		"absent": {pruned("one", `{type: file, params: {path: /etc/jobs/key, ensure: absent}}`)},
		"purged": {unpruned("one"), pruned("two", changes()["purge"])},
	} {
		w := newUsedHost(t)
		w.converge(t, withSecret, secret)
		w.converge(t, removal...)

		_ = filepath.Walk(w.Env.Root, func(file string, _ fs.FileInfo, _ error) error {
			if content, _ := os.ReadFile(file); strings.Contains(string(content), "swordfish") {
				t.Errorf("%s: %s has the secret", name, file)
			}

			return nil
		})
	}
}

func TestPrune_killedAtEveryStep(t *testing.T) {
	run := func(ctx context.Context, dir, doc string, hook drift.Hook) drift.Result {
		list, err := targets(ctx, openRecipeHost(t, dir).Env, []plugin.Doc{nodetest.Document("doc", doc)})
		if err != nil {
			return drift.Result{Err: err}
		}

		return drift.Ensure(ctx, list[0].(drift.Planner), drift.Options{Hook: hook})
	}

	var before map[string]string

	contract.Crash(t, contract.Crashes{
		Setup: func(t testing.TB, dir string) {
			setUpUsedHost(t, dir)
			before = listing(t, dir)

			some := []string{writeConfig}
			for _, name := range []string{"replaced file", "replaced line", "new keys", "command"} {
				some = append(some, withValue(changes()[name], 1))
			}

			if res := run(t.Context(), dir, recipe(some...), nil); res.Err != nil {
				t.Fatal(res.Err)
			}

			systemdOf(dir).Log(t)
		},
		Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
			return run(ctx, dir, pruned("one"), hook)
		},
		Check: func(t testing.TB, dir string) {
			expectAsBefore(t, dir, before)

			if log := systemdOf(dir).Log(t); !slices.Contains(log, "restart a.service") {
				t.Errorf("the service did not restart: %q", log)
			}
		},
	})
}

func TestPrune_removesAKeyOnlyAfterItsSuccessorIsThere(t *testing.T) {
	for file, want := range map[string]bool{"/etc/motd": true, "/root/.ssh/authorized_keys": false} {
		successor := object{Entry: inventory.Entry{Claim: handler.Part(file, "line", "new")}}
		old := inventory.Entry{Claim: handler.Part(file, "line", "old"), PruneEarly: true}
		p := pruner{inv: &inventorySync{described: []object{successor}}}

		if got := p.mustPrecede("", old); got != want {
			t.Errorf("%s: pruned first = %t", file, got)
		}
	}
}
