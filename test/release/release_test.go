package release

import (
	"io/fs"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

const repoRoot = "../../"

// run returns the standard output of a command that must succeed.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// trackInputs stats files that only child processes read, so that changing one invalidates
// the cached test result.
func trackInputs(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := filepath.Walk(repoRoot+path, func(_ string, _ fs.FileInfo, err error) error { return err }); err != nil {
			t.Fatal(err)
		}
	}
}

func expectMatch(t *testing.T, text, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(text) {
		t.Errorf("want a match for %q in:\n%s", pattern, text)
	}
}

func TestWorkflows(t *testing.T) {
	parts.Need(t, "actionlint", "shellcheck")
	trackInputs(t, ".github")
	run(t, repoRoot, "sh", "-c", `"$0" .github/workflows/*`, parts.Path("actionlint"))
}
