package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

func TestTerminal_color(t *testing.T) {
	parts.Need(t, "script")
	dir := t.TempDir()
	const config = "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec: {type: file, params: {path: /a, content: a}}\n"
	if err := os.WriteFile(dir+"/a.yaml", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	path, args := keel(t)+":"+os.Getenv("PATH"), " -f "+dir+" --root "+t.TempDir()
	for command, want := range map[string]string{
		"keel diff" + args:                 "\x1b[31mdrift    \x1b[0m",
		"keel apply --dry-run" + args:      "\x1b[36mwould change\x1b[0m",
		"keel nonsense":                    "\x1b[31mError\x1b[0m",
		"keel diff -o json" + args:         "",
		"keel diff" + args + " 2>&1 | cat": "",
		"NO_COLOR=1 keel diff" + args:      "",
		"TERM=dumb keel diff" + args:       "",
	} {
		cmd := exec.CommandContext(t.Context(), "script", "-qc", command, os.DevNull)
		cmd.Env = []string{"PATH=" + path, "TERM=xterm"}
		out, err := cmd.Output()
		if text := string(out); err != nil || text == "" || !strings.Contains(text, want) || want == "" && strings.Contains(text, "\x1b") {
			t.Errorf("%s: got %q, %v; want %q", command, text, err, want)
		}
	}
}
