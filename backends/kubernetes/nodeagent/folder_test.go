package nodeagent

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/change/lastpass"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestLastPass_namesAnUnreadableFileUntilItIsCorrected(t *testing.T) {
	f := newDirFixture(t)
	if err := os.Mkdir(f.settings.ConfigDir+"/web", 0o755); err != nil {
		t.Fatal(err)
	}

	for _, content := range []string{"a: [", nodetest.Doc("one", "declared")} {
		f.write(t, "web/one.yaml", content)
		f.later(t, 10*time.Second)

		pass, err := lastpass.Load(f.agent.runner.host.Tree)

		isNamed := strings.Contains(strings.Join(pass.Unreadable, ""), "web/one.yaml")
		if err != nil || isNamed != (content == "a: [") || !pass.HasLiveAgent(f.clock) {
			t.Errorf("%s: got %+v, %v", content, pass, err)
		}
	}

	f.clock = f.clock.Add(24 * time.Hour)
	f.pass(t)

	if pass, err := lastpass.Load(f.agent.runner.host.Tree); err != nil || !pass.HasLiveAgent(f.clock) {
		t.Errorf("the record is not renewed: %+v, %v", pass, err)
	}
}

func TestContentFile_isFollowedAndSurvivesItsLoss(t *testing.T) {
	f := newDirFixture(t)
	f.Env.Handlers.Register("file", file.New())
	f.write(t, "one.yaml", "{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: one}, "+
		"spec: {type: file, params: {path: /etc/one, contentFile: one.txt}}}")

	for _, text := range []string{"first", "second"} {
		f.write(t, "one.txt", text)
		f.later(t, 10*time.Second)

		if got := f.content(t, "one"); got != text {
			t.Fatalf("got %q, want %q", got, text)
		}
	}

	f.remove(t, "one.txt")
	f.later(t, 10*time.Second)
	f.fails(t, "one", "is missing")

	if got := f.content(t, "one"); got != "second" {
		t.Errorf("got %q", got)
	}
}

func TestLastPass_isNotWrittenByADryRun(t *testing.T) {
	f := newDirFixture(t)
	f.settings.DryRun = true
	f.pass(t)

	if _, err := os.Stat(f.Env.Root + lastpass.File); err == nil || f.agent.lastPass.Agent != "" {
		t.Error("keel status would report that an agent enforces the folder")
	}
}

func TestLastPass_saysThatTheAgentHasStopped(t *testing.T) {
	f := newDirFixture(t)
	f.pass(t)

	ctx, stop := context.WithCancel(t.Context())
	stop()

	if err := f.agent.reconcile(ctx); err != nil {
		t.Fatal(err)
	}

	if pass, err := lastpass.Load(f.agent.runner.host.Tree); err != nil || pass.Agent != lastpass.Stopped {
		t.Errorf("got %+v, %v", pass, err)
	}
}
