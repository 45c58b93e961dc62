package repo

import (
	"regexp"
	"strings"
	"testing"
)

// Types of one version of Kubernetes do not fit another version. With the same versions, the Flux module also reuses the
// packages that are already compiled.
func TestModules_agreeOnKubernetes(t *testing.T) {
	require := regexp.MustCompile(`(?m)^\s*(?:require )?(k8s\.io/\S+|sigs\.k8s\.io/\S+) (v\S+)`)
	versions := func(file string) map[string]string {
		m := map[string]string{}
		_, requirements, _ := strings.Cut(read(t, file), "\nrequire") // after any excluded versions
		for _, r := range require.FindAllStringSubmatch(requirements, -1) {
			m[r[1]] = r[2]
		}
		return m
	}

	root := versions("go.mod")

	for _, file := range []string{"api/go.mod", "test/support/flux/go.mod"} {
		other := versions(file)
		if len(other) == 0 {
			t.Fatalf("%s requires nothing of Kubernetes", file)
		}

		for mod, v := range other {
			if root[mod] != "" && root[mod] != v {
				t.Errorf("go.mod has %s %s, %s has %s", mod, root[mod], file, v)
			}
		}
	}
}
