package e2e

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Each command of the guide prints what follows it.
func TestPruningGuide(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/pruning.md")
	if err != nil {
		t.Fatal(err)
	}

	examples := regexp.MustCompile("(?s)```sh\n(.*?)```\n\n```text\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(examples) == 0 {
		t.Fatal("the guide has no examples")
	}

	dir := t.TempDir()
	path := "PATH=" + keel(t) + ":" + os.Getenv("PATH")

	for _, example := range examples {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", example[1])
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), path)

		out, err := cmd.CombinedOutput()
		if diff := cmp.Diff(example[2], string(out)); err != nil || diff != "" {
			t.Errorf("%s%v (-guide +got):\n%s", example[1], err, diff)
		}
	}
}
