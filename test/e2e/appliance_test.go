package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestAppliance_docs runs the shell examples of the tutorial and of the guides, and checks the output that they show.
func TestAppliance_docs(t *testing.T) {
	top, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	bin := keel(t)
	for _, name := range []string{"tutorials/appliance.md", "guides/appliance-ci.md", "guides/appliance-safe-changes.md"} {
		page, err := os.ReadFile(top + "/docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		script := ""
		for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllSubmatch(page, -1) {
			script += strings.ReplaceAll(string(block[1]), "/usr/share/keel/examples", `"$KEEL_REPO"/docs/examples`)
		}
		cmd := exec.CommandContext(t.Context(), "sh", "-exc", strings.ReplaceAll(script, " || test $?", " && exit 1 || test $?"))
		cmd.Dir = t.TempDir()
		cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "KEEL_CONFIG=/dev/null", "KEEL_REPO="+top, "ROOT="+top+"/test/fixtures/diff/appliance-static/root")

		out, err := cmd.CombinedOutput()
		if err != nil || script == "" {
			t.Errorf("%s: %v\n%s", name, err, out)
		}

		for _, shown := range regexp.MustCompile("(?s)```text\n(.*?)```").FindAllSubmatch(page, -1) {
			if !strings.Contains(string(out), string(shown[1])) {
				t.Errorf("%s shows\n%s\nbut the examples print\n%s", name, shown[1], out)
			}
		}
	}
}
