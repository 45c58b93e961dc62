package controlplane

import (
	"os"
	"testing"

	"github.com/tlspu/keel/backends/jail/controlplane/backup"
)

func TestBackup_hasTheKeyOfSecretsOnlyInARepository(t *testing.T) {
	f := start(t)
	source := backupSource{f.server, f.term.Load()}

	archive, saved, err := source.Archive()
	if err != nil || archive.SecretKey != string(must(os.ReadFile(f.settings.StateDir+"/"+SecretKeyFile))) {
		t.Errorf("a repository does not get the key: %v", err)
	}

	if current, isFollowed := source.Version(); current != saved || !isFollowed {
		t.Errorf("got %v, %t after saving %v", current, isFollowed, saved)
	}

	if must(backup.Decode(must(source.term.backup()))).SecretKey != "" {
		t.Error("a plain file has the key")
	}

	f.enrol("node", "silent")
	if _, isFollowed := source.Version(); isFollowed {
		t.Error("a control plane that no node follows would make backups")
	}
}
