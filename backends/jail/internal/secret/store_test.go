package secret_test

import (
	"io/fs"
	"os"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/host"
)

func openStore(t *testing.T, dir string) *secret.Store {
	files, err := host.OpenTree(dir)
	expectError(t, err, "")
	t.Cleanup(func() { _ = files.Close() })

	store, err := secret.OpenStore(files)
	expectError(t, err, "")

	return store
}

func put(t *testing.T, store *secret.Store, doc *apijail.Secret) (changed bool) {
	changed, err := store.Put(t.Context(), doc)
	expectError(t, err, "")

	return changed
}

func TestStore_keepsSecretsPrivateUntilTheyAreRemoved(t *testing.T) {
	dir := t.TempDir()
	store := openStore(t, dir)
	doc := document(map[string]string{"a": "first"})

	expect(t, "a new one changes", put(t, store, doc), true)
	expect(t, "the same one changes", put(t, store, doc), false)

	doc.StringData["a"] = password
	expect(t, "a value changes", put(t, store, doc), true)

	doc.Metadata.Labels = map[string]string{"team": "web"}
	expect(t, "a label changes", put(t, store, doc), true)

	info, err := os.Stat(dir + "/db.secret.json")
	expectError(t, err, "")
	expect(t, "mode", info.Mode(), fs.FileMode(0o600))

	values, err := openStore(t, dir).Lookup("db")
	expectError(t, err, "")
	expect(t, "values after a restart", values, doc.Values())

	expectError(t, store.Remove("db"), "")
	expect(t, "Secrets after a restart", len(openStore(t, dir).Names()), 0)

	_, err = store.Lookup("db")
	expectError(t, err, "does not exist")
}

func TestStore_aDamagedSecretIsNeitherEmptyNorQuoted(t *testing.T) {
	dir := t.TempDir()
	expectError(t, os.WriteFile(dir+"/db.secret.json", []byte(`{"formatVersion":1,"`+password+`":1}`), 0o600), "")

	store := openStore(t, dir)

	_, err := store.Lookup("db")
	expectError(t, err, "is damaged")
	expect(t, "an empty one repairs it", put(t, store, document(nil)), true)
}

func TestStore_leavesANewerFormatAlone(t *testing.T) {
	dir := t.TempDir()
	expectError(t, os.WriteFile(dir+"/db.secret.json", []byte(`{"formatVersion":99}`), 0o600), "")

	store := openStore(t, dir)

	_, err := store.Put(t.Context(), document(nil))
	expectError(t, err, "write secret db")
	expectError(t, store.Remove("db"), "delete secret db")

	_, err = store.Lookup("db")
	expectError(t, err, "read secret db")
}
