package repo

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// oldGo answers as Go 1.19 does in this repository.
const oldGo = `case $1 in
version) echo 'go version go1.19.8 linux/amd64' ;;
*) echo "go: go.work:1: invalid go version '1.26.0': must match format 1.23" >&2; exit 1 ;;
esac`

// runMake runs make with a PATH that has only a few basic tools, and a go that runs the given script.
// Without a script, there is no go. There is never a git.
func runMake(t *testing.T, goScript, target string) (string, error) {
	t.Helper()

	bin := t.TempDir()

	for _, tool := range []string{"sh", "sed", "awk", "cat", "cksum", "tr", "sort", "head", "env"} {
		path, err := exec.LookPath(tool)
		if err != nil {
			t.Fatal(err)
		}

		if err := os.Symlink(path, filepath.Join(bin, tool)); err != nil {
			t.Fatal(err)
		}
	}

	if goScript != "" {
		// A child writes the file. If this process held it open during another test's fork, it could not be executed.
		write := exec.Command("sh", "-ec", `printf '#!/bin/sh\n%s\n' "$1" >"$0"; chmod +x "$0"`, bin+"/go", goScript)
		if err := write.Run(); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.Command("make", "--no-print-directory", target)
	cmd.Dir = top
	cmd.Env = []string{"PATH=" + bin}

	out, err := cmd.CombinedOutput()

	return string(out), err
}

func TestMake_beginsWithWhatToInstall(t *testing.T) {
	tests := []struct {
		name     string
		goScript string
		targets  []string
		want     string
		wantErr  bool
	}{
		{"no Go", "", []string{"run", "test", "lint", "image"}, "make: go is not in PATH. Install Go 1.", true},
		{"an old Go", oldGo, []string{"run", "test"}, "make: Keel needs Go 1.26.0 or later, but go is Go 1.19.8.\n", true},
		{"no git", ":", []string{"build"}, "make: git is not in PATH, so keel will report its version as unknown", false},
		{"a target that needs no Go", "", []string{"help"}, "help ", false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for _, target := range tt.targets {
				out, err := runMake(t, tt.goScript, target)
				if (err != nil) != tt.wantErr || !strings.HasPrefix(out, tt.want) {
					t.Errorf("make %s: %v, %q, want it to begin with %q", target, err, out, tt.want)
				}
			}
		})
	}
}

func TestMake_showsTheProgressOfABuildAndItsErrors(t *testing.T) {
	const compiler = `[ "$1" = build ] || exit 0
awk 'BEGIN { while (n++ < 120) print "example.com/package" n }' >&2
echo 'main.go:1:1: syntax error' >&2
exit 1`

	const want = "  50 packages compiled\n  100 packages compiled\nmain.go:1:1: syntax error\n"

	out, err := runMake(t, compiler, "build")
	if err == nil || !strings.Contains(out, want) {
		t.Errorf("make build: %v, %q, want a failure with %q", err, out, want)
	}
}
