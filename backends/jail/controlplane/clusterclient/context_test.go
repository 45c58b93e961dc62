package clusterclient

import (
	"os"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/statetest"
)

// The key in the checked-in credentials was made for them, and protects nothing.
func TestCheckedInCredentials_loseNothing(t *testing.T) {
	statetest.CheckFiles[Context](t, contextFormat(), "testdata/state-*/cluster-credentials.json")

	loaded, err := Load("testdata/state-v1/cluster-credentials.json")
	if err != nil || loaded.Name != "a" {
		t.Errorf("got %q, %v", loaded.Name, err)
	}
}

func TestNewerCredentials_areRefusedAndUntouched(t *testing.T) {
	const newer = `{"formatVersion":999,"key":{}}`

	path := t.TempDir() + "/context.json"
	if err := os.WriteFile(path, []byte(newer), 0o600); err != nil {
		t.Fatal(err)
	}

	_, loadErr := Load(path)
	_, joinErr := Join(t.Context(), path, []string{"127.0.0.1:1"}, "0000.secret", "a", clusterapi.NodeInfo{})
	saveErr := Context{}.Save(t.Context(), path)

	for action, err := range map[string]error{"load": loadErr, "join": joinErr, "save": saveErr} {
		if !statefile.IsNewer(err) {
			t.Errorf("%s: got %v", action, err)
		}
	}

	if content, err := os.ReadFile(path); string(content) != newer {
		t.Errorf("the file is now %q, %v", content, err)
	}
}
