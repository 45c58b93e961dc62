package restic_test

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/test/support/restictest"
)

// forgeID changes the ID in the repository's configuration, as anyone can who has its password. See "Keys,
// Encryption and MAC" in the references of restic.
func (f *fixture) forgeID(id string) {
	var config map[string]any

	var key struct {
		MAC struct {
			K []byte `json:"k"`
			R []byte `json:"r"`
		} `json:"mac"`
		Encrypt []byte `json:"encrypt"`
	}

	expectError(f.T, json.Unmarshal([]byte(f.shell("restic -q cat config")), &config), "")
	expectError(f.T, json.Unmarshal([]byte(f.shell("restic -q cat masterkey")), &key), "")

	config["id"] = id

	sealed := restictest.Seal(f.T, slices.Concat(key.Encrypt, key.MAC.K, key.MAC.R), config)

	f.shell(`rm -f "$RESTIC_REPOSITORY/config"`)
	expectError(f.T, os.WriteFile(f.path+"/config", sealed, 0o600), "")
}

// restic names its cache after the ID, and removes the files from it that the repository lacks.
func TestRepository_aForgedOneChangesNothingOnTheHost(t *testing.T) {
	f := newFixture(t)
	restictest.Init(t, f.path, password)

	victim := t.TempDir()
	restictest.Init(t, victim, password)

	listVictim := "find " + victim + " -type f | sort"
	before := f.shell("export RESTIC_REPOSITORY=" + victim + "; restic backup . >/dev/null; " + listVictim)

	f.forgeID(strings.Repeat("../", 20) + victim)

	backup, err := f.store("own")
	expectError(t, err, "")

	_, err = f.List(t.Context(), "data")
	expectError(t, err, "")

	if confined.Isolates() {
		_, err = f.restore(backup.ID)
		expectError(t, err, "")
	}

	expectError(t, f.Forget(t.Context(), []string{backup.ID}, true), "")

	if after := f.shell(listVictim); after != before {
		t.Errorf("another repository had\n%s\nand now has\n%s", before, after)
	}
}
