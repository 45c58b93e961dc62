package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The examples do what their comments say, and a second run changes nothing.
func TestExamples_applyTwice(t *testing.T) {
	bin := filepath.Join(keel(t), "keel")
	root := filepath.Join(t.TempDir(), "root")
	if err := os.CopyFS(root, os.DirFS("../fixtures/roots/debian")); err != nil {
		t.Fatal(err)
	}
	settings := filepath.Join(t.TempDir(), "keel.yaml") // ignore this machine's settings
	if err := os.WriteFile(settings, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	apply := func() string {
		t.Helper()
		cmd := exec.Command(bin, "apply", "-f", "../../docs/examples/nodeconfigs", "--root", root, "--config", settings)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("keel apply: %v\n%s", err, out)
		}
		return string(out)
	}
	first := apply()
	if strings.Contains(first, "unchanged") {
		t.Errorf("the first apply found something unchanged:\n%s", first)
	}

	drop, err := os.ReadFile(filepath.Join(root, "etc/ssh/sshd_config.d/05-keys-only.conf"))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff("PasswordAuthentication no\nPermitRootLogin prohibit-password\n", string(drop)); diff != "" {
		t.Error(diff)
	}
	if info, err := os.Stat(filepath.Join(root, "etc/ssh/sshd_config.d/05-keys-only.conf")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the drop-in has mode %v (%v), want 0600", info.Mode(), err)
	}
	if motd, err := os.ReadFile(filepath.Join(root, "etc/motd")); err != nil || !strings.HasPrefix(string(motd), "Debian GNU/Linux 12 (bookworm). Keel manages") {
		t.Errorf("etc/motd: %q, %v", motd, err)
	}
	if _, err := os.Lstat(filepath.Join(root, "etc/cron.d/old-backup")); !os.IsNotExist(err) {
		t.Errorf("etc/cron.d/old-backup is still there: %v", err)
	}

	second := apply()
	if n := strings.Count(second, "unchanged"); n != 5 || strings.Contains(strings.ReplaceAll(second, "unchanged", ""), "changed") {
		t.Errorf("the second apply changed something:\n%s", second)
	}
}

// The samples for a cluster are valid, and so are their filled templates.
func TestSamples_areValid(t *testing.T) {
	bin := filepath.Join(keel(t), "keel")
	facts := filepath.Join(t.TempDir(), "facts.yaml")
	text := "node: {name: n1, labels: {node-restriction.kubernetes.io/pool: database}}\nos: {prettyName: Debian}\ncluster: {id: c1}\n"
	settings := filepath.Join(t.TempDir(), "keel.yaml") // ignore this machine's settings
	for name, content := range map[string]string{facts: text, settings: ""} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	samples, err := filepath.Glob("../../deploy/kubernetes/samples/*.yaml")
	documents := 0
	validate := []string{"validate", "--config", settings} // the recipes in the subfolder need more facts
	for _, name := range samples {
		validate = append(validate, "-f", name)
		text, readErr := os.ReadFile(name)
		err = errors.Join(err, readErr)
		documents += strings.Count("\n"+string(text), "\nkind: ")
	}
	if err != nil || documents == 0 {
		t.Fatalf("%d samples: %v", documents, err)
	}
	for _, args := range [][]string{nil, {"--facts", facts}} {
		cmd := exec.Command(bin, append(validate, args...)...)
		out, err := cmd.CombinedOutput()
		if n := strings.Count(string(out), ": ok\n"); err != nil || n != documents || n != strings.Count(string(out), "\n") {
			t.Errorf("keel validate %v: %v, %d documents are ok, want %d\n%s", args, err, n, documents, out)
		}
	}
}
