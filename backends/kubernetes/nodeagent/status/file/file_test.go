package file

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/test/support/must"
)

func newStore(t *testing.T) *Store {
	t.Helper()

	parent := t.TempDir()
	must.NoError(t, os.Chmod(parent, 0o700))

	st, err := Open(parent+"/status", t.TempDir(), slog.New(slog.DiscardHandler))
	must.NoError(t, err)
	t.Cleanup(func() { _ = st.Close(t.Context()) })

	return st
}

func success() v1alpha1.NodeStatus {
	return v1alpha1.NodeStatus{LastResult: v1alpha1.Success, LastRunTime: metav1.Unix(1000, 0)}
}

func TestOpen_refusesTheConfigDirectory(t *testing.T) {
	st := newStore(t)
	link := t.TempDir() + "/config"
	must.NoError(t, os.Symlink(st.dir, link))

	for _, dir := range []string{st.dir, st.dir + "/below"} {
		if _, err := Open(dir, link, st.log); err == nil || !strings.Contains(err.Error(), "must be outside") {
			t.Errorf("Open = %v, want a refusal", err)
		}
	}
}

func TestSave_backsUpACorruptStatusPrivately(t *testing.T) {
	st := newStore(t)
	path := st.path(nodeconfig.FileName("web"))
	must.NoError(t, os.WriteFile(path, []byte("{cut"), 0o644))

	if _, ok := st.Current("web"); ok {
		t.Error("a corrupt status is current")
	}

	st.Save(t.Context(), "web", "", success())

	if data, err := os.ReadFile(path + corruptSuffix); string(data) != "{cut" {
		t.Errorf("backup = %q, %v", data, err)
	}

	for _, name := range []string{st.dir, path, path + corruptSuffix} {
		info, err := os.Stat(name)
		must.NoError(t, err)

		if info.Mode()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
}

func TestPrune_removesOnlyTheStatusesOfDeletedConfigs(t *testing.T) {
	st := newStore(t)
	for _, name := range []string{"copy", "deleted", "kept"} {
		st.Save(t.Context(), name, "", success())
	}

	st.Save(t.Context(), "invalid", "", v1alpha1.NodeStatus{})
	must.NoError(t, os.Rename(st.path("copy.json"), st.path("copy.bak")))
	must.NoError(t, os.WriteFile(st.path("foreign.json"), []byte(`{"a": 1}`), 0o600))

	st.Prune([]string{"kept"})

	got, err := st.tree.List(st.dir)
	must.NoError(t, err)

	if diff := cmp.Diff([]string{"copy.bak", "foreign.json", "invalid.json", "kept.json"}, got); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
}

func TestPrune_keepsWhatIsOnlyHalfAStatus(t *testing.T) {
	st := newStore(t)
	st.Save(t.Context(), "a", "", v1alpha1.NodeStatus{LastResult: v1alpha1.Success})
	st.Save(t.Context(), "b", "", v1alpha1.NodeStatus{LastRunTime: success().LastRunTime})

	st.Prune(nil)

	if got, err := st.tree.List(st.dir); len(got) != 2 {
		t.Errorf("got %v, %v", got, err)
	}
}
