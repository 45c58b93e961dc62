package repo

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// Types of one version of Kubernetes do not fit another version.
func TestModules_agreeOnKubernetes(t *testing.T) {
	require := regexp.MustCompile(`(?m)^\s*(?:require )?(k8s\.io/\S+|sigs\.k8s\.io/\S+) (v\S+)`)
	versions := func(file string) map[string]string {
		m := map[string]string{}
		for _, r := range require.FindAllStringSubmatch(read(t, file), -1) {
			m[r[1]] = r[2]
		}
		return m
	}
	root, api := versions("go.mod"), versions("api/go.mod")
	if len(api) == 0 {
		t.Fatal("api/go.mod requires nothing of Kubernetes")
	}
	for mod, v := range api {
		if root[mod] != "" && root[mod] != v {
			t.Errorf("go.mod has %s %s, api/go.mod %s", mod, root[mod], v)
		}
	}
}

// go install refuses a tagged version of a module with a replace directive.
func TestRelease_hasNoReplace(t *testing.T) {
	cmd := exec.Command("git", "describe", "--tags", "--exact-match", "--match", "v*")
	cmd.Dir = top
	tag, err := cmd.Output()
	if err != nil {
		return // not the commit of a release
	}
	if strings.Contains(read(t, "go.mod"), "\nreplace ") {
		t.Errorf("%s still has a replace in go.mod: see ADR 0002", strings.TrimSpace(string(tag)))
	}
}
