package kubernetes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/doctest"
)

const (
	filesSection = "Keep a file beside its NodeConfig"
	sshdDropIn   = "/etc/ssh/sshd_config.d/05-site.conf"
	// fluxCommit applies the folder repo, and waits for the result.
	fluxCommit = "./flux repo inventory.yaml"
)

// TestFlux commits to the repository of the GitOps guide, and compares what Flux reports with what the nodes have.
func TestFlux(t *testing.T) {
	t.Parallel()

	f := installOn(t, 2)
	f.buildFlux(t)

	for _, n := range f.Nodes {
		n.Exec(t, "systemctl", "enable", "--now", "ssh")
	}

	guide := doctest.Section(t, "docs/"+gitOpsGuide, filesSection)
	manifests := guide.Blocks(t, "yaml")

	f.writeFile(t, "repo/sshd.conf", guide.Code(t, "ini"))
	f.writeFile(t, "repo/sshd.yaml", strings.Replace(manifests[0], "rollout: {}", instantRollout, 1))
	f.writeFile(t, "repo/kustomization.yaml", manifests[1])
	f.writeFile(t, "repo/references.yaml", manifests[2])

	f.run(t, "cd repo\n"+strings.Join(doctest.Section(t, "docs/"+gitOpsGuide, "Validate each commit in CI").Blocks(t, "sh"), "\n"))
	f.run(t, fluxCommit)
	f.expectOnAllNodes(t, sshdDropIn, "^PasswordAuthentication no\n$")

	_ = t.Run("bad-file-and-fix", f.testFluxBadFile) &&
		t.Run("one-bad-of-three", f.testFluxOneBadNodeConfig) &&
		t.Run("move-a-file", f.testFluxMovesAFile)
}

func (f *fixture) buildFlux(t *testing.T) {
	t.Helper()

	cmd := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", f.dir, ".")
	cmd.Dir = filepath.Join(repoRoot, "test/support/flux")
	cmd.Env = append(os.Environ(), "GOWORK=off", "CGO_ENABLED=0")

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", cmd.Dir, err, out)
	}
}

func (f *fixture) expectFailedCommit(t *testing.T, nodeConfig string) {
	t.Helper()

	out, err := f.shell(t.Context(), fluxCommit)
	expectMatch(t, fmt.Sprint(out, err), `(?s)\[NodeConfig/`+nodeConfig+` status: 'Failed'[^,]*\].*exit status 1`)
}

// Both commits change nothing but the file, and so nothing but the ConfigMap.
func (f *fixture) testFluxBadFile(t *testing.T) {
	f.writeFile(t, "repo/sshd.conf", "PasswordAuthenticaton no\n")
	f.expectFailedCommit(t, "sshd")
	f.expectOnAllNodes(t, sshdDropIn, "^PasswordAuthentication no\n$")

	f.writeFile(t, "repo/sshd.conf", "MaxAuthTries 4\n")
	f.run(t, fluxCommit)
	f.expectOnAllNodes(t, sshdDropIn, "^MaxAuthTries 4\n$")
}

func (f *fixture) testFluxOneBadNodeConfig(t *testing.T) {
	const manifest = `apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: NAME}
spec:
  type: file
  params: {path: /etc/NAME, content: committed}
  rollout: {minReadySeconds: 0, unhealthySeconds: 15, healthChecks: [test ! -e /etc/bad]}
`

	for _, name := range []string{"one", "two", "bad"} {
		f.writeFile(t, "repo/"+name+".yaml", strings.ReplaceAll(manifest, "NAME", name))
		f.run(t, "sed -i '/^resources:/a\\  - "+name+".yaml' repo/kustomization.yaml")
	}

	f.expectFailedCommit(t, "bad")

	f.run(t, "sed -i /bad.yaml/d repo/kustomization.yaml; "+fluxCommit)
	f.expectOnAllNodes(t, "/etc/one", "^committed$")
	f.expectOnAllNodes(t, "/etc/two", "^committed$")
	f.expectOnAllNodes(t, "/etc/bad", "^$")

	// The worker was the canary of all three.
	state := f.nodeState(t, f.Nodes[0])
	expectMatch(t, fmt.Sprint(state.Spec.Slot.Revisions), `^\[\{(one|two) \w+\} \{(one|two) \w+\}\]$`)

	if slot := state.AcceptedSlot("bad"); slot.ID != 0 {
		t.Errorf("the bad NodeConfig has reached a second node: %+v", slot)
	}
}

// A file moves to an older NodeConfig and back, and gets new content each time.
func (f *fixture) testFluxMovesAFile(t *testing.T) {
	declare := func(name, path string) {
		const manifest = `{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: %s},
  spec: {prune: true, type: file, params: {path: %s, content: %[1]s}, rollout: {minReadySeconds: 0}}}`

		f.writeFile(t, "repo/"+name+".yaml", "---\n"+fmt.Sprintf(manifest, name, path))
	}

	for _, move := range []struct{ from, to string }{{"two", "one"}, {"one", "two"}} {
		declare(move.from, "/etc/spare-"+move.from)
		declare(move.to, "/etc/two")

		f.run(t, fluxCommit)
		f.expectOnAllNodes(t, "/etc/two", "^"+move.to+"$")
	}
}
