package nodeagent

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// departures are the ways in which the NodeConfig in a.yaml, whose text is doc, can leave a node.
var departures = map[string]func(t *testing.T, f *dirFixture, doc string){
	"deleted": func(t *testing.T, f *dirFixture, _ string) { f.remove(t, "a.yaml") },

	"deselected": func(t *testing.T, f *dirFixture, doc string) {
		f.write(t, "a.yaml", withFields(doc, "nodeSelector: {matchLabels: {role: other}}"))
	},
}

func newLabelledFixture(t *testing.T) *dirFixture {
	f := newDirFixture(t)
	f.settings.Facts = t.TempDir() + "/facts.yaml"
	must.NoError(t, os.WriteFile(f.settings.Facts, []byte("node: {labels: {role: this}}"), 0o600))

	return f
}

func TestAgent_prunesOnlyAfterTheReplacementHasSucceeded(t *testing.T) {
	old := withFields(pruningDoc("a"), "services: [a.service]")
	replacement := withFields(nodetest.Doc("b", "one"), "services: [a.service]")

	faults := map[string]string{
		"failing":               strings.Replace(replacement, "/etc/b", "/etc/blocker/b", 1),
		"invalid":               withFields(replacement, "interval: 1ms"),
		"invalid with rollout":  withFields(withFields(replacement, "interval: 1ms"), "rollout: {}"),
		"unknown field":         withFields(replacement, "prnue: true"),
		"wrong type of a field": withFields(replacement, "prune: [true]"),
		"missing label":         strings.Replace(replacement, "/etc/b", "'/etc/{{ .Node.Labels.missing }}'", 1),
		"not YAML":              replacement + "\n}",
	}

	for fault, broken := range faults {
		for name, depart := range departures {
			t.Run(name+"/"+fault, func(t *testing.T) {
				f := newLabelledFixture(t)
				f.write(t, "a.yaml", old)
				f.pass(t)
				must.NoError(t, os.WriteFile(f.Env.Root+"/etc/blocker", nil, 0o600))

				f.write(t, "b.yaml", broken)
				depart(t, f, old)
				f.later(t, time.Minute)
				f.expectFiles(t, map[string]bool{"a": true})

				f.stop(t)
				f.later(t, time.Minute)
				f.expectFiles(t, map[string]bool{"a": true})

				f.write(t, "b.yaml", replacement)
				f.later(t, time.Minute)
				f.expectFiles(t, map[string]bool{"a": false, "b": true})
			})
		}
	}
}

func TestAgent_IsUnapplied_untilTheLatestVersionHasRun(t *testing.T) {
	f := newDirFixture(t)
	f.pass(t)

	for _, version := range []string{"first", "edited"} {
		f.write(t, "a.yaml", nodetest.Doc("a", version))
		must.NoError(t, f.agent.sync(t.Context()))

		if !f.agent.IsUnapplied("a") {
			t.Errorf("the %s version counts as applied before it has run", version)
		}

		f.later(t, time.Minute)

		if f.agent.IsUnapplied("a") {
			t.Errorf("the %s version has run, but does not count as applied", version)
		}
	}
}

func TestScheduler_runsALeavingNodeConfigLast(t *testing.T) {
	leaving := trigger{revision: revision{excluded: true}}

	if leaving.rank() <= (trigger{}).rank() {
		t.Error("a single pass would prune before it has tried the replacement")
	}
}
