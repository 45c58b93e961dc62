package repo

import (
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// shellcheck finds nothing in the scripts of this repository. Scripts have no suffix, are
// called *.sh, or are the recipe of a part.
func TestScripts_areClean(t *testing.T) {
	parts.Need(t, "shellcheck")
	var scripts []string
	files(t, func(name string) {
		if slices.Contains([]string{".sh", ".subr", ".install"}, path.Ext(name)) || path.Ext(name) == "" && strings.HasPrefix(read(t, name), "#!/bin/sh\n") {
			scripts = append(scripts, name)
		}
	})
	if !slices.Contains(scripts, "deploy/freebsd/rc.d/keel_jail_agent") || !slices.Contains(scripts, ".ci/run") {
		t.Errorf("found only %q", scripts)
	}
	cmd := exec.CommandContext(t.Context(), "shellcheck", append([]string{"-f", "gcc"}, scripts...)...)
	cmd.Dir = top
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("shellcheck: %v\n%s", err, out)
	}
}
