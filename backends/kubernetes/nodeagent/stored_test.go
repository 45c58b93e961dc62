package nodeagent

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status/file"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/test/support/nodetest"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestAgent_storedFormats(t *testing.T) {
	at := metav1.NewTime(time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC))

	statetest.Check(t, "node-agent", markPath("motd"), markFormat(), changeMark{
		Name:   "motd",
		UID:    "uid",
		Digest: "sha256:0f",
		Time:   at,
	})
	statetest.Check(t, "node-agent", nodeconfig.AgentState+"/motd.json", file.Format(), v1alpha1.NodeStatus{
		LastRunTime:        at,
		LastResult:         v1alpha1.Success,
		Reason:             v1alpha1.ReasonApplied,
		Changed:            true,
		RestartPending:     true,
		Message:            "configuration applied",
		ObservedGeneration: 3,
		TriggerDigest:      "sha256:0f",
		BootID:             "boot",
	})
}

func TestAgent_opensAStoredStateDirectory(t *testing.T) {
	f := newDirFixture(t)
	statetest.Install(t, "node-agent", f.Env.Root)
	f.settings.StateDir = f.Env.Root + nodeconfig.AgentState

	a, err := newAgent(t.Context(), f.Env, f.settings)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = a.close(context.WithoutCancel(t.Context())) })

	if status, ok := a.backend.store.Current("motd"); !ok || status.ObservedGeneration != 3 {
		t.Errorf("status %+v", status)
	}

	if a.runner.changes.marks["motd"] == nil {
		t.Error("the unreported change is lost")
	}

	if free, _ := a.runner.host.Claims.Unclaimed([]string{"/etc/motd"}); len(free) > 0 {
		t.Error("the claim is lost")
	}

	if log := f.log.String(); strings.Contains(log, "ERROR") || strings.Contains(log, "WARN") {
		t.Errorf("the agent logged:\n%s", log)
	}
}

func TestAgent_doesNotStartOnNewerState(t *testing.T) {
	for _, path := range []string{claims.File, watchdog.Dir + "/a/state"} {
		t.Run(path, func(t *testing.T) {
			f := newDirFixture(t)
			f.settings.Once = true
			f.write(t, "a.yaml", nodetest.Doc("a", "one"))
			statetest.PutNewer(t, f.Env.Root+path)

			statetest.ExpectNewer(t, f.run(t))

			if _, err := os.Stat(f.Env.Root + "/etc/a"); err == nil {
				t.Error("the agent changed the host")
			}
		})
	}
}

// These records only serve reports, so the agent works on without them.
func TestAgent_leavesNewerReportsAlone(t *testing.T) {
	f := newDirFixture(t)
	statetest.PutNewer(t, f.settings.StateDir+"/a.json")
	statetest.PutNewer(t, f.Env.Root+markPath("a"))

	f.write(t, "a.yaml", nodetest.Doc("a", "one"))
	f.pass(t)
	f.remove(t, "a.yaml")
	f.later(t, time.Minute)

	if log := f.log.String(); !strings.Contains(log, "state/a.json was written by a newer Keel") {
		t.Errorf("the agent logged:\n%s", log)
	}

	if files := f.states(t); len(files) != 1 {
		t.Errorf("the status was treated as corrupt: %v", files)
	}
}
