package kubeclient

import (
	"os"
	"testing"
)

func TestFlags_selectTheClusterAndTheIdentity(t *testing.T) {
	const kubeconfig = `
current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}, {name: b, context: {cluster: b, user: b}}]
clusters: [{name: a, cluster: {server: "https://a"}}, {name: b, cluster: {server: "https://b"}}]
users: [{name: a, user: {token: admin}}, {name: b, user: {token: viewer}}]
`

	file := t.TempDir() + "/config"
	if err := os.WriteFile(file, []byte(kubeconfig), 0o600); err != nil {
		t.Fatal(err)
	}

	t.Setenv("KUBECONFIG", file)

	for flags, want := range map[Flags][3]string{
		{}:             {"https://a", "admin"},
		{Context: "b"}: {"https://b", "viewer"},
		{Cluster: "b"}: {"https://b", "admin"},
		{User: "b"}:    {"https://a", "viewer"},
		{As: "guest"}:  {"https://a", "admin", "guest"},
	} {
		c, err := flags.Pinned().Config()
		if err != nil || [3]string{c.Host, c.BearerToken, c.Impersonate.UserName} != want {
			t.Errorf("%+v: got %v, %v", flags, c, err)
		}
	}

	if got := (Flags{}).Pinned(); got != (Flags{Kubeconfig: file, Context: "a"}) {
		t.Errorf("pinned %+v", got)
	}
}
