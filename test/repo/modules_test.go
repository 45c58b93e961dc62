package repo

import (
	"regexp"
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
