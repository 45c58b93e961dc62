package controlplane

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/must"
)

func TestExport_isPrivate(t *testing.T) {
	f := start(t)
	path := t.TempDir() + "/export"

	must.Do(os.WriteFile(path, nil, 0o644))
	must.Do(exportStore(t.Context(), plugin.Env{Args: []string{path}}, f.settings.storeSettings))
	must.Get(readArchive(path))

	for _, private := range []string{path, filepath.Dir(f.settings.exportSocket())} {
		if mode := must.Get(os.Stat(private)).Mode(); mode.Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %s", private, mode)
		}
	}
}

func TestExport_refusesAStoreWithoutAWholeCluster(t *testing.T) {
	expect := func(set storeSettings, want string) {
		t.Helper()

		err := exportStore(t.Context(), plugin.Env{Args: []string{t.TempDir() + "/export"}}, set)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}

	expect(storeSettings{StateDir: t.TempDir(), Store: "bolt"}, "as root on the host of a control plane")

	interrupted := copyState(t, checkedInStates(t)[0])
	withStore(t, interrupted, func(_ map[string][]byte, commit store.Commit) {
		must.Do(commit(t.Context(), []store.Write{{Key: state.RestoringKey, Value: state.Encode(struct{}{})}}))
	})

	expect(interrupted, "interrupted restore")
}

func TestAPI_servesNoKey(t *testing.T) {
	f := start(t)
	key := base64.StdEncoding.AppendEncode(nil, f.ca.Key)

	for pattern := range f.routes(jailapi.Endpoints()) {
		if !strings.HasPrefix(pattern, "GET") {
			continue
		}

		var body json.RawMessage
		_ = f.operator.Call(t.Context(), strings.ReplaceAll(pattern, "{node}", "x"), "x", nil, &body)

		var file []byte
		_ = json.Unmarshal(body, &file)

		if _, err := backup.Decode(file); err == nil || bytes.Contains(body, key) {
			t.Errorf("%s serves the key of the CA", pattern)
		}
	}
}
