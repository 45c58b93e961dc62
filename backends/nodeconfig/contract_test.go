package nodeconfig

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// TestTargets_contract runs the contract of the engine with every sort of target that
// documents give.
func TestTargets_contract(t *testing.T) {
	f := newFixture(t)
	f.Edit(t, "old")
	journal := filepath.Join(f.Env.Root, JournalDir, "open.json")
	if err := os.MkdirAll(filepath.Dir(journal), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(journal, []byte(`{"formatVersion":1,"phase":"restarting","units":{"a.service":"1"}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	contract.Target(t, contract.Targets{
		New: func(t testing.TB, run command.Runner) []drift.Target {
			env := f.Env
			env.Run = run
			ts, err := targets(t.Context(), env, []plugin.Doc{
				nodetest.Document("one.yaml", settingDoc+services),
				nodetest.Document("open.yaml", nodetest.Doc("open", "x")),
				nodetest.Document("suspended.yaml", strings.Replace(nodetest.Doc("suspended", "x"), "spec: {", "spec: {suspend: true, ", 1)),
			})
			if err != nil {
				t.Fatal(err)
			}
			applier, err := OpenApplier(env)
			if err != nil {
				t.Fatal(err)
			}
			return append(ts, applier.OrphanTarget("open"))
		},
		Run:  f.Systemd,
		Root: f.Env.Root,
	})
}

func TestTargets_badDocumentsDoNotBlockOthers(t *testing.T) {
	f := newFixture(t)
	docs := []plugin.Doc{
		nodetest.Document("a.yaml", nodetest.Doc("a", "one")),
		nodetest.Document("b.yaml", "kind: NodeConfig\n"),
		nodetest.Document("c.yaml", strings.Replace(nodetest.Doc("c", "one"), "setting", "seting", 1)),
		nodetest.Document("d.yaml", strings.Replace(nodetest.Doc("d", "two"), "/etc/d", "/etc/a", 1)),
		nodetest.Document("e1.yaml", nodetest.Doc("e", "one")),
		nodetest.Document("e2.yaml", nodetest.Doc("e", "two")),
	}
	ts, err := targets(t.Context(), f.Env, docs)
	if err != nil {
		t.Fatal(err)
	}
	want := []struct{ id, err string }{
		{"a", ""},
		{"b.yaml", "line 1: apiVersion: is missing\nline 1: metadata: is missing\nline 1: spec: is missing"},
		{"c", `c.yaml: line 5, column 14: spec.type: unknown handler "seting": use setting or write-only`},
		{"d", "/etc/a belongs to the older NodeConfig a (a.yaml): remove it from one of the NodeConfigs, or declare it identically in both"},
		{"e1.yaml", "metadata.name: e is also the name of a NodeConfig in e2.yaml, so neither is applied: rename or remove one"},
		{"e2.yaml", "metadata.name: e is also the name of a NodeConfig in e1.yaml, so neither is applied: rename or remove one"},
	}
	for i, target := range ts {
		res := drift.Ensure(t.Context(), target.(drift.Planner), drift.Options{})
		if res.Target != want[i].id || ErrorText(res.Err) != want[i].err {
			t.Errorf("%s: target %q, error %q, want %q, %q", docs[i].Source, res.Target, ErrorText(res.Err), want[i].id, want[i].err)
		}
	}
	if entries, err := os.ReadDir(filepath.Join(f.Env.Root, "etc")); err != nil || len(entries) != 1 {
		t.Errorf("the machine holds %v, %v; want a alone", entries, err)
	}
}

// TestValidate_refusesTypos: a misspelt parameter must not leave the intended one at
// its default.
func TestValidate_refusesTypos(t *testing.T) {
	f := newFixture(t)
	typo := strings.Replace(nodetest.Doc("a", "one"), "value:", "vlaue:", 1)
	docs := []plugin.Doc{
		nodetest.Document("a.yaml", typo),
		nodetest.Document("b.yaml", strings.Replace(nodetest.Doc("b", "one"), "value:", "vlaue: x, value:", 1)),
		nodetest.Document("c.yaml", strings.Replace(nodetest.Doc("c", "one"), "value:", "color: x, value:", 1)),
	}
	// An agent has no flag that accepts it.
	if c := New("a.yaml", nodetest.Read(typo), f.Env.Handlers); ErrorText(c.Err) != "line 5, column 53: spec.params.vlaue: unknown parameter; write value" {
		t.Errorf("an agent reports %q", ErrorText(c.Err))
	}
	for _, allowed := range []bool{false, true} {
		f.Env.Settings = &Settings{AllowUnknownParams: allowed}
		errs := validate(t.Context(), f.Env, docs)
		const want = "spec.params.vlaue: unknown parameter; write value, or accept it with --allow-unknown-params"
		if got := ErrorText(errs[0]); strings.Contains(got, want) == allowed {
			t.Errorf("allowed %t: %q", allowed, got)
		}
		for i := range 2 {
			if got := ErrorText(errs[i+1]); strings.Contains(got, "unknown parameter") {
				t.Errorf("allowed %t, document %d: %q", allowed, i+1, got)
			}
		}
	}
}

// TestCheckTypos_state: package with state: absent, as Ansible writes it, must not install
// the package.
func TestCheckTypos_state(t *testing.T) {
	for _, tc := range []struct {
		known []string
		want  string
	}{
		{[]string{"name", "ensure"}, "spec.params.state: unknown parameter; write ensure"},
		{[]string{"unit", "enabled", "active"}, "spec.params.state: unknown parameter; write active"},
		{[]string{"key", "value"}, ""},
	} {
		var problems document.Problems
		spec := v1alpha1.NodeConfigSpec{Params: map[string]string{"state": "absent"}}
		checkTypos(&problems, spec, []string{"state"}, tc.known, typo)
		if got := ErrorText(problems.Err()); got != tc.want {
			t.Errorf("known %q: %q, want %q", tc.known, got, tc.want)
		}
	}
}

// TestValidate_repeatedKey checks the exit code in docs/reference/cli/exit-codes.md.
func TestValidate_repeatedKey(t *testing.T) {
	f := newFixture(t)
	errs := validate(t.Context(), f.Env, []plugin.Doc{nodetest.Document("a.yaml", strings.Replace(nodetest.Doc("a", "one"), "value:", "value: x, value:", 1))})
	var exit *report.ExitError
	if !errors.As(errs[0], &exit) || exit.Code != report.ExitUnreadable {
		t.Errorf("error %v", errs[0])
	}
}

func TestValidate_checksEachDocument(t *testing.T) {
	f := newFixture(t)
	errs := validate(t.Context(), f.Env, []plugin.Doc{
		nodetest.Document("a.yaml", nodetest.Doc("a", "one")),
		nodetest.Document("b.yaml", strings.Replace(nodetest.Doc("b", "one"), "setting", "seting", 1)),
		nodetest.Document("c.yaml", strings.Replace(nodetest.Doc("c", "one"), "path: /", "path: ", 1)),
		nodetest.Document("e.yaml", nodetest.Doc("a", "one")),
		nodetest.Document("f.yaml", strings.Replace(nodetest.Doc("f", "one"), "spec: {", "spec: {services: [a b], ", 1)),
	})
	for i, want := range []string{
		"metadata.name: a is also the name of a NodeConfig in e.yaml, so neither is applied: rename or remove one",
		`line 5, column 14: spec.type: unknown handler "seting": use setting or write-only`,
		"line 5, column 38: spec.params.path: must be absolute",
		"metadata.name: a is also the name of a NodeConfig in a.yaml, so neither is applied: rename or remove one",
		`line 5, column 19: spec.services[0]: "a b" is not a valid systemd unit name: use letters, digits and @ . _ : \ -, and do not begin with -`,
	} {
		if got := ErrorText(errs[i]); got != want {
			t.Errorf("document %d: %q, want %q", i, got, want)
		}
	}
	if entries, err := os.ReadDir(f.Env.Root); err != nil || len(entries) != 0 {
		t.Errorf("the machine holds %v, %v", entries, err)
	}
}
