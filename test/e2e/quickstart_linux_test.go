package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/kubetest"
	"github.com/tlspu/keel/test/machine"
	"github.com/tlspu/keel/test/parts"
)

// The kubectl commands of the quick start work in their order, up to the uninstall.
// There is no kubelet: the test starts the agent where the page waits for the rollout,
// and runs the commands of "kubectl debug" on the node's root.
func TestQuickstart(t *testing.T) {
	parts.Need(t, "root", "debian-root", "mounted root", "nsenter", "kubectl")
	dependOnKeel(t)
	const node = "quick-1"
	c := &cluster{T: t, Server: kubetest.Start(t, kubetest.Options{}), image: machine.KeelImage(t)}
	c.node(node, nil)
	text, err := os.ReadFile("../../docs/tutorials/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	page := strings.NewReplacer("NODE", node, "VERSION", "v1").Replace(string(text))
	dir := workplace(t, regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(page)[1])
	root := parts.Debian(t)
	motd := func() string {
		text, _ := os.ReadFile(filepath.Join(root, "etc/motd")) // "": absent
		return string(text)
	}
	kubeconfig := c.Kubeconfig(t, c.Admin())
	run := func(line string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-euc", line)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(parts.Path("kubectl"))+":"+os.Getenv("PATH"), "KUBECONFIG="+kubeconfig, "HOME="+dir)
		out, err := cmd.CombinedOutput()
		t.Logf("$ %s\n%s", line, out)
		if err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}

	var a *agent
	for _, m := range regexp.MustCompile("(?m)^(kubectl .*)$|`(kubectl [^`\n]*)`").FindAllStringSubmatch(page, -1) {
		line := m[1] + m[2]
		_, inPod, debug := strings.Cut(line, "--image=busybox -- ")
		switch {
		case strings.Contains(line, "rollout status"):
			if a == nil {
				c.pod = c.podOf(system, account)
				a = c.agent(node, nil, root)
				a.start()
				a.awaitReady()
			}
			continue
		case debug:
			if strings.HasPrefix(inPod, "cat ") {
				kubetest.Await(t, "the file is fixed", func() bool { return strings.Contains(motd(), node+" of cluster ") })
			}
			line = strings.ReplaceAll(inPod, "/host/", root+"/")
		case strings.Contains(line, ".status.nodes."):
			kubetest.Await(t, "the node reports success", func() bool { return c.succeeded("motd", node) })
		case strings.Contains(line, "| grep 'restartPending"):
			line += " || true" // finds none
		}
		run(strings.Replace(line, "delete --ignore", "delete --wait=false --ignore", 1)) // no controller deletes namespaces
	}
	if a == nil || motd() != "" {
		t.Errorf("the file is still there: %q", motd())
	}
}

// workplace returns a directory with a checkout and the overlay of the page.
func workplace(t *testing.T, overlay string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	top, err := filepath.Abs("../..")
	if err == nil {
		err = os.Symlink(top, filepath.Join(dir, "keel"))
	}
	if err == nil {
		err = os.Mkdir(filepath.Join(dir, "overlay"), 0o755)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "overlay/kustomization.yaml"), []byte(overlay), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
