package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/plugins/service"
	"github.com/tlspu/keel/plugins/user"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/nodetest"
)

const newDisk = `{name: disk, type: command, params: {unless: test -e disk, command: echo rows >disk, undo: echo lost >disk}}`

func (r recipeHost) expectOrphaned(t *testing.T, doc string, want ...string) {
	t.Helper()

	if got := Orphaned(r.diff(t, doc)); !slices.Equal(got, want) {
		t.Errorf("orphaned: %q, want %q", got, want)
	}
}

// stored returns the host as keel node prune opens it, and the list of a NodeConfig.
func (r recipeHost) stored(t *testing.T, name string) (*Applier, *inventory.List) {
	t.Helper()

	applier := r.open(t)
	applier.cli = true

	list, err := applier.namedInventory(name)
	if err != nil {
		t.Fatal(err)
	}

	return applier, list
}

const replacedFile = "{type: file, params: {path: /etc/kept, content: ours}}"

func TestOrphaned_notWhatKeelNeverChanged(t *testing.T) {
	for _, next := range []string{pruned("one"), strings.Replace(pruned("one"), "prune: true", "prune: false", 1)} {
		w := newUsedHost(t)
		w.converge(t, pruned("one", changes()["equal file"]))
		w.expectOrphaned(t, next)

		if notes := w.converge(t, next); !strings.Contains(notes, "on the host before Keel: /etc/kept;") {
			t.Errorf("got %q", notes)
		}

		if notes := w.converge(t, next); notes != "" {
			t.Errorf("the second run says %s", notes)
		}
	}
}

func TestPrune_revokesAdoptedKeys(t *testing.T) {
	const keys = "/home/bob/.ssh/authorized_keys"

	bob := func(key int) string {
		return fmt.Sprintf("{type: user, params: {name: bob, authorizedKeys: %q}}", hosttest.Key(key))
	}

	for name, tt := range map[string]struct {
		declared int
		other    string // a resource of another NodeConfig
		want     string
	}{
		"as it was found":        {declared: 1},
		"replaced by Keel":       {declared: 2},
		"moved":                  {declared: 1, other: bob(1), want: hosttest.Key(1)},
		"now declared as a line": {declared: 1, other: fmt.Sprintf("{type: line, params: {path: %s, line: %q}}", keys, strings.TrimSpace(hosttest.Key(1))), want: hosttest.Key(1)},
		"now declared as a file": {declared: 1, other: fmt.Sprintf("{type: file, params: {path: %s, content: %q}}", keys, hosttest.Key(1)), want: hosttest.Key(1)},
	} {
		t.Run(name, func(t *testing.T) {
			w := newUsedHost(t)
			w.Env.Handlers.Register("user", user.Handler{})

			account := fmt.Sprintf("bob:x:%d:%d::/home/bob:/bin/sh\n", os.Geteuid(), os.Getegid())
			contract.Files("etc/passwd", account, "etc/group", "", "etc/sudoers", "bob ALL=ALL\n", keys, hosttest.Key(1))(t, w.Env.Root)

			w.converge(t, pruned("one", bob(tt.declared)))

			docs := []string{pruned("one")}
			if tt.other != "" {
				// The other NodeConfig runs first, so that it cannot bring a revoked key back.
				docs = []string{nodeConfig("another", "resources: ["+tt.other+"]"), pruned("one")}
			}

			notes := w.converge(t, docs...)
			w.expect(t, keys, tt.want)

			if strings.Contains(notes, "a sudo rule") == (name == "moved") || w.converge(t, docs...) != "" {
				t.Errorf("got %q", notes)
			}
		})
	}
}

func TestOrphaned_notWhatOnlyItsNextNodeConfigChanges(t *testing.T) {
	w := newUsedHost(t)
	w.converge(t, pruned("one", changes()["equal file"]))

	docs := []plugin.Doc{nodetest.Document("1", pruned("one", publicFile)), nodetest.Document("2", pruned("two", replacedFile))}

	list, err := targets(t.Context(), w.Env, docs)
	if err != nil {
		t.Fatal(err)
	}

	var pass []*drift.PassRun
	for _, target := range list {
		pass = append(pass, drift.Begin(t.Context(), target.(drift.Planner), drift.Options{}))
	}

	for _, run := range pass {
		if res := run.Finish(t.Context()); res.Err != nil {
			t.Error(res.Err)
		}
	}

	w.converge(t, pruned("one"), pruned("two"))
	w.expect(t, "/etc/kept", "kept")
}

func TestPrune_ignoresAnOlderVersionFromThePackage(t *testing.T) {
	for offered, want := range map[string]string{"older": "kept", "newer": "ours"} {
		w := newUsedHost(t)
		contract.Files("etc/kept.dpkg-dist", "older")(t, w.Env.Root)
		w.converge(t, pruned("one", replacedFile))

		contract.Files("etc/kept.dpkg-dist", offered)(t, w.Env.Root)
		w.converge(t, pruned("one"))
		w.expect(t, "/etc/kept", want)
	}
}

func TestKept_isReportedUntilItIsAcknowledged(t *testing.T) {
	w := newUsedHost(t)

	w.converge(t, pruned("one", replacedFile, publicFile))
	contract.Files("motd", "theirs", "etc/kept", "theirs")(t, w.Env.Root)

	for range 2 {
		w.converge(t, pruned("one"))
		w.expectOrphaned(t, pruned("one"), "/etc/kept", "/motd")
	}

	removeFile(t, w.Env.Root+"/motd")
	w.expectOrphaned(t, pruned("one"), "/etc/kept")

	applier, list := w.stored(t, "one")
	if err := applier.keepOrphaned(t.Context(), list, false); err != nil {
		t.Fatal(err)
	}

	w.expectOrphaned(t, pruned("one"))
}

func TestKept_outlivesItsNodeConfig(t *testing.T) {
	w := newUsedHost(t)
	w.converge(t, pruned("one", replacedFile))
	contract.Files("etc/kept", "theirs")(t, w.Env.Root)

	applier, list := w.stored(t, "one")

	res := drift.Ensure(t.Context(), applier.Target("one", Tombstone(list, false).Unrendered()), drift.Options{})
	if err := errors.Join(res.Err, applier.RemoveInventory(t.Context(), "one")); err != nil {
		t.Fatal(err)
	}

	w.Env.ReadOnly = true

	all, err := targets(t.Context(), w.Env, nil)
	if len(all) != 1 || len(Orphaned(drift.Check(t.Context(), all[0]).Before)) != 1 {
		t.Errorf("got %v, %v", all, err)
	}
}

func TestKept_isFoundByAReadOnlyCommand(t *testing.T) {
	w := newUsedHost(t)
	w.converge(t, pruned("one", replacedFile))
	contract.Files("etc/kept", "theirs")(t, w.Env.Root)
	w.converge(t, pruned("one"))

	w.Env.ReadOnly = true

	w.expectOrphaned(t, pruned("one"), "/etc/kept")
	w.expectOrphaned(t, pruned("new"))
}

func TestKept_forANodeConfigThatMayBeRenamed(t *testing.T) {
	w := newUsedHost(t)

	w.converge(t, pruned("old", publicFile))
	w.converge(t, pruned("new", publicFile))
	w.converge(t, pruned("new"))
	w.expectOrphaned(t, pruned("new"), "/motd")

	w.converge(t, pruned("new"), pruned("old", publicFile))
	w.expectOrphaned(t, pruned("new"))
}

func TestPrune_asksBeforeALossUnlessItKnowsAllDocuments(t *testing.T) {
	for name, tt := range map[string]struct {
		runs      [][]string
		allowLoss bool
		want      string
	}{
		"the other first":  {runs: [][]string{{pruned("b", newDisk)}, {pruned("a")}}, want: "rows\n"},
		"and then it goes": {runs: [][]string{{pruned("b", newDisk)}, {unpruned("a")}, {pruned("b")}}, want: "lost\n"},
		"together":         {runs: [][]string{{pruned("a"), pruned("b", publicFile)}}, want: "lost\n"},
		"allowed":          {runs: [][]string{{pruned("a")}}, allowLoss: true, want: "lost\n"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newUsedHost(t)
			w.converge(t, pruned("a", newDisk), pruned("b", publicFile))

			if err := w.applyAll(t, pruned("a"))[0]; !errors.As(err, new(*LossError)) {
				t.Fatalf("got %v", err)
			}

			w.Env.Settings = &Settings{AllowLoss: tt.allowLoss}
			for _, docs := range tt.runs {
				w.converge(t, docs...)
			}

			w.expect(t, "/disk", tt.want)
		})
	}
}

func TestUndo_needsAName(t *testing.T) {
	newUsedHost(t).apply(t, pruned("one", strings.Replace(newDisk, "name: disk,", "", 1)), "name: is required")
}

func TestPurge_sparesWhatWasAppliedSeparately(t *testing.T) {
	for _, isDamaged := range []bool{false, true} {
		w := newUsedHost(t)
		w.converge(t, pruned("a", `{type: file, params: {path: /etc/jobs/a, content: a}}`))

		if isDamaged {
			contract.Files(inventory.Dir+"/lists/a.json", "{")(t, w.Env.Root)
		}

		if err := w.applyAll(t, unpruned("b", changes()["purge"]))[0]; (err != nil) != isDamaged {
			t.Errorf("damaged: %t; got %v", isDamaged, err)
		}

		w.expect(t, "/etc/jobs/a", "a")
	}
}

func TestPrune_repeatsNoImport(t *testing.T) {
	const plain = `{name: sql, type: file, params: {path: /etc/one.sql, content: x}},
		{name: import, type: command, params: {onChange: sql, command: printf x >>rows}}`

	withUndo := strings.Replace(plain, ">>rows", ">>rows, undo: rm rows", 1)

	for name, tt := range map[string]struct {
		first string
		then  []string
		want  string
	}{
		"dropped":      {plain, []string{pruned("a")}, "x"},
		"moved":        {withUndo, []string{pruned("a"), pruned("b", withUndo)}, "x"},
		"another file": {plain, []string{pruned("a", strings.Replace(plain, "one.sql", "two.sql", 1))}, "xx"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newUsedHost(t)
			w.converge(t, pruned("a", tt.first, publicFile))
			w.converge(t, tt.then...)
			w.expect(t, "/rows", tt.want)
		})
	}
}

func TestPrune_updatesWhatASharedCommandDerives(t *testing.T) {
	const recipe = `{name: ca, type: file, params: {path: /certs/VALUE, content: "VALUE"}},
		{name: bundle, type: command, params: {onChange: ca, command: "cat certs/* >bundle", undo: rm bundle}}`

	w := newUsedHost(t)
	w.converge(t, pruned("a", withValue(recipe, 1)), pruned("b", withValue(recipe, 2)))
	w.converge(t, pruned("a"))
	w.expect(t, "/bundle", "2")
}

func TestPrune_dryRunShowsEachChange(t *testing.T) {
	w := newUsedHost(t)
	resources := []string{newDisk}

	for name, file := range map[string]string{"replaced line": "lines", "replaced key": "app.toml", "new file": ""} {
		resources = append(resources, withValue(changes()[name], 1))

		if err := os.Chmod(w.Env.Root+"/etc/"+file, 0o755); err != nil {
			t.Fatal(err)
		}
	}

	w.converge(t, pruned("one", resources...))

	applier, list := w.stored(t, "one")
	res := drift.Ensure(t.Context(), applier.Target("one", Tombstone(list, false).Unrendered()), drift.Options{DryRun: true})

	shown := report.PlannedTexts(res)
	for _, o := range res.Steps {
		shown += o.Step.Text + "\n"
	}

	for _, want := range []string{"-Port 1\n+Port 22", `+level = "warn"`, "remove /etc/new", "echo lost >disk"} {
		if !strings.Contains(shown, want) {
			t.Errorf("%q is not in:\n%s", want, shown)
		}
	}
}

func TestPrune_withholdsSecretsInErrors(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s, namespace: ns}\nstringData: {key: swordfish}\n"

	doc := func(resources ...string) string {
		return strings.Replace(pruned("one", resources...), "prune", "secrets: [{namespace: ns, name: s, as: s}], prune", 1)
	}

	w := newUsedHost(t)
	w.converge(t, secret, doc(newDisk))

	run := w.Env.Run
	w.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Query {
			return run.Run(ctx, c)
		}

		return nil, errors.New("swordfish")
	})

	if err := w.applyAll(t, secret, doc())[0]; err == nil || strings.Contains(err.Error(), "swordfish") {
		t.Errorf("got %v", err)
	}
}

func TestPrune_units(t *testing.T) {
	w := newUsedHost(t)
	w.Env.Handlers.Register("service", service.New())

	applier := w.open(t)
	config := func(unit string) *Config {
		return w.resolve(nodeConfig("one", `prune: true, services: [old, new], type: service, params: {active: true, unit: `+unit+`}`), "")
	}

	before := applier.inventorySync("one", config("old"), config("old").Spec)
	if err := before.save(t.Context(), before.next(true)); err != nil {
		t.Fatal(err)
	}

	renamed := config("new")
	if got := applier.RequiredUnits(renamed).All(); !slices.Equal(got, []string{"new"}) {
		t.Errorf("required: %q", got)
	}

	p := pruner{inv: applier.inventorySync("one", renamed, renamed.Spec)}
	if !p.mustPrecede("", p.inv.left()[0]) {
		t.Error("the new unit starts while the old one holds its port")
	}
}

func TestPlan_announcesEffectsToTheLockoutCheck(t *testing.T) {
	w := newUsedHost(t)

	for _, doc := range []string{pruned("one", publicFile), pruned("one")} {
		applier := w.open(t)
		applier.cli = true

		var effects []drift.Effect
		for _, o := range drift.Ensure(t.Context(), applier.Target("one", w.resolve(doc, "")), drift.Options{DryRun: true}).Steps {
			effects = append(effects, drift.EffectsOf(t.Context(), []drift.Step{o.Step})...)
		}

		if len(effects) != 2 || effects[0].Subject != "/motd" || effects[1].Path != "/motd" || effects[1].Absent != (doc == pruned("one")) {
			t.Errorf("%s: got %+v", doc, effects)
		}

		w.converge(t, doc)
	}
}

func TestInventory_damagedIsNotEmpty(t *testing.T) {
	w := newUsedHost(t)
	w.converge(t, pruned("one", publicFile))
	contract.Files(inventory.Dir+"/lists/other.json", "{")(t, w.Env.Root)

	applier := w.open(t)
	errs := map[string]error{
		"prune":        w.applyAll(t, pruned("one"))[0],
		"prune itself": w.applyAll(t, pruned("other"))[0],
		"disown":       applier.RecordPruneOptOut(t.Context(), &Document{Metadata: Metadata{Name: "other"}}),
		"remove":       applier.RemoveInventory(t.Context(), "other"),
	}

	_, errs["list"] = applier.Inventories()
	_, errs["decide"] = applier.storedInventorySync("one").successors()

	for name, err := range errs {
		if err == nil {
			t.Errorf("%s: no error", name)
		}
	}

	if _, err := os.Stat(w.Env.Root + "/motd"); err != nil {
		t.Error(err)
	}
}

func TestTombstone_allowsALockoutOnlyIfItsNodeConfigDid(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		w := newUsedHost(t)
		w.converge(t, strings.Replace(pruned("one", publicFile), "prune", fmt.Sprintf("allowLockout: %t, prune", allowed), 1))

		if _, list := w.stored(t, "one"); Tombstone(list, false).Unrendered().AllowLockout != allowed {
			t.Errorf("allowed: %t; got %+v", allowed, list.Owner)
		}
	}
}

func TestKeep_forgetsOnlyWhatHasLeftAndNothingInADryRun(t *testing.T) {
	w := newUsedHost(t)
	w.converge(t, unpruned("one", newDisk, publicFile))
	w.converge(t, unpruned("one", newDisk))

	for i, dryRun := range []bool{true, false} {
		applier, list := w.stored(t, "one")
		before := contract.Snapshot(t, w.Env.Root+inventory.Dir)
		err := applier.keepOrphaned(t.Context(), list, dryRun)

		if _, list := w.stored(t, "one"); err != nil || len(list.Entries) != 2-i {
			t.Errorf("dry run: %t; got %+v, %v", dryRun, list.Entries, err)
		}

		if dryRun {
			before.Unchanged(t, w.Env.Root+inventory.Dir, "a dry run")
		}
	}
}

func TestOwners_anAgentSparesTheFilesOfOtherSources(t *testing.T) {
	h := newRecipeHost(t).open(t)
	h.Source = "own"

	for source, want := range map[string]string{"own": "", "other": "one", "": "one"} {
		list := &inventory.List{
			Name:    "one",
			Owner:   inventory.Owner{Source: source},
			Entries: []inventory.Entry{{Left: true}, {Files: []string{"/a", "/b"}}},
		}
		if err := h.inventory().Save(t.Context(), FileName("one"), list); err != nil {
			t.Fatal(err)
		}

		all, err := h.owners()
		if got := all.Holder(handler.Path("/b")); got != want || err != nil {
			t.Errorf("from %q: got %q, %v", source, got, err)
		}
	}
}
