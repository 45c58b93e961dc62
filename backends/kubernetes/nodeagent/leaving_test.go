package nodeagent

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/command"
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
	old := pruningDoc("a")
	replacement := nodetest.Doc("b", "one")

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

func TestAgent_prunesDespiteAnOldFailure(t *testing.T) {
	for name, depart := range departures {
		for age, wantKept := range map[time.Duration]bool{commitSpan / 2: true, 2 * commitSpan: false} {
			t.Run(name+"/"+age.String(), func(t *testing.T) {
				f := newLabelledFixture(t)
				f.write(t, "a.yaml", pruningDoc("a"))
				f.pass(t)

				f.write(t, "b.yaml", withFields(nodetest.Doc("b", "one"), "interval: 1ms"))
				f.later(t, age)

				f.stop(t)
				depart(t, f, pruningDoc("a"))
				f.later(t, time.Minute)
				f.expectFiles(t, map[string]bool{"a": wantKept})
			})
		}
	}
}

func TestAgent_prunesBeforeTheReplacementRestarts(t *testing.T) {
	f := newDirFixture(t)
	f.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if slices.Contains(c.Argv, "restart") && f.content(t, "a") != "" && f.content(t, "b") != "" {
			t.Error("the service has restarted with both files")
		}

		return f.Systemd.Run(ctx, c)
	})

	f.write(t, "a.yaml", pruningDoc("a"))
	f.pass(t)

	f.write(t, "b.yaml", withFields(nodetest.Doc("b", "one"), "services: [a.service]"))
	f.remove(t, "a.yaml")
	f.later(t, time.Minute)

	f.expectFiles(t, map[string]bool{"a": false, "b": true})
	f.Restarts(t, "daemon-reload", "restart a.service")
}

func TestScheduler_runsALeavingNodeConfigLast(t *testing.T) {
	leaving := trigger{revision: revision{excluded: true}}

	if leaving.rank() <= (trigger{}).rank() {
		t.Error("a single pass would prune before it has tried the replacement")
	}
}

func TestAgent_onceKeepsACheckedNodeConfigUntilItsReplacementHasSucceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSimulatedHost(t)
		h.stop(t)
		h.settings.Once = true

		h.write(t, "a.yaml", withFields(pruningDoc("a"), "rollout: {minReadySeconds: 0}"))
		must.NoError(t, h.run(t))

		must.NoError(t, os.WriteFile(h.Env.Root+"/etc/blocker", nil, 0o600))
		h.write(t, "b.yaml", strings.Replace(nodetest.Doc("b", "one"), "/etc/b", "/etc/blocker/b", 1))
		h.remove(t, "a.yaml")

		if err := h.run(t); err == nil || !strings.Contains(h.out.String(), "keel node prune a") {
			t.Errorf("got %v:\n%s", err, &h.out)
		}

		h.expectFiles(t, map[string]bool{"a": true})

		h.write(t, "b.yaml", nodetest.Doc("b", "one"))
		must.NoError(t, h.run(t))
		h.expectFiles(t, map[string]bool{"a": false, "b": true})
	})
}

func TestAgent_keepsWaitingOnceAnUnreadableFileIsRepaired(t *testing.T) {
	f := newDirFixture(t)
	f.write(t, "a.yaml", pruningDoc("a"))
	f.pass(t)

	f.write(t, "b.yaml", withFields(nodetest.Doc("b", "one"), "interval: 1ms"))
	f.write(t, "c.yaml", "}")
	f.remove(t, "a.yaml")
	f.later(t, 2*commitSpan)

	f.remove(t, "c.yaml")
	f.later(t, time.Minute)
	f.expectFiles(t, map[string]bool{"a": true})
}
