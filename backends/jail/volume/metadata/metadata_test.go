package metadata

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/statetest"
)

func identity(id string, epoch uint64) jailapi.VolumeIdentity {
	return jailapi.VolumeIdentity{ID: id, Epoch: epoch}
}

func TestFollowing_leavesAVolumeOfTheHostAlone(t *testing.T) {
	own := Volume{VolumeIdentity: identity("a", 2)}
	assigned := clusterapi.VolumeAssignment{Node: "other", Identity: identity("a", 3)}

	if err := own.Following(assigned, "own", false).CheckCurrent("data"); err != nil {
		t.Error(err)
	}
}

func TestFollowing(t *testing.T) {
	for name, tt := range map[string]struct {
		node     string
		current  jailapi.VolumeIdentity
		cluster  bool
		fenced   bool
		inUse    bool
		replaced bool
	}{
		"assigned":            {node: "own", current: identity("a", 2), inUse: true},
		"an old assignment":   {node: "own", current: identity("a", 1)},
		"a clone":             {node: "other", current: identity("a", 2)},
		"replaced":            {node: "other", current: identity("a", 3), replaced: true},
		"during its move":     {node: "other", current: identity("a", 3), fenced: true},
		"a namesake":          {node: "other", current: identity("b", 3)},
		"its empty successor": {node: "other", current: identity("b", 3), cluster: true, replaced: true},
	} {
		l := Volume{VolumeIdentity: identity("a", 2), Pending: true, Owner: jailapi.ClusterOwner, Cluster: tt.cluster}
		l = l.Following(clusterapi.VolumeAssignment{Node: tt.node, Identity: tt.current}, "own", tt.fenced)

		got := l.Describe("data")
		if got.Pending == tt.inUse || (got.Newer == 3) != tt.replaced || (got.Problem != "") != tt.replaced {
			t.Errorf("%s: %+v", name, got)
		}

		if next := l.Successor(0, time.Time{}); next.Epoch != max(2, got.Newer)+1 || next.CheckCurrent("data") != nil {
			t.Errorf("%s: its successor is %+v", name, next)
		}
	}
}

func TestStore_Get(t *testing.T) {
	const (
		known    = `{"formatVersion": 1, "metadata": {"id": "a", "epoch": 2}}`
		arriving = `{"formatVersion": 1, "metadata": {"id": "a", "epoch": 2}, "arriving": {"id": "a", "epoch": 3}}`
	)

	beside := func(id string, epoch uint64) string {
		return fmt.Sprintf(`{"formatVersion": 1, "id": %q, "epoch": %d}`, id, epoch)
	}

	for name, tt := range map[string]struct{ record, meta, want string }{
		"both":                         {known, beside("a", 2), "a at epoch 2 <nil>"},
		"neither":                      {"", "", " at epoch 0 <nil>"},
		"a disk from another host":     {"", beside("a", 2), "a at epoch 2 <nil>"},
		"a damaged duplicate":          {"{", beside("a", 2), "a at epoch 2 <nil>"},
		"only a damaged duplicate":     {`{"formatVersion": 1}`, "", "is damaged"},
		"no disk":                      {known, "", "is missing"},
		"another disk":                 {known, beside("b", 2), "instead of a at epoch 2"},
		"an old disk":                  {known, beside("a", 1), "instead of a at epoch 2"},
		"a false epoch":                {known, beside("a", 9), "instead of a at epoch 2"},
		"the last epoch":               {"", beside("a", math.MaxUint64), "is damaged"},
		"two tags":                     {"", beside("a,b", 1), "is damaged"},
		"garbage":                      {known, "{", "is damaged"},
		"a later release":              {known, statetest.Newer, "newer"},
		"a duplicate of that":          {statetest.Newer, beside("a", 2), "newer"},
		"killed after the creation":    {arriving, "", "a at epoch 3 <nil>"},
		"killed between the two files": {arriving, beside("a", 3), "a at epoch 3 <nil>"},
		"killed before both":           {arriving, beside("a", 2), "a at epoch 2 <nil>"},
	} {
		dir := t.TempDir()

		files, err := host.OpenTree(dir)
		if err != nil {
			t.Fatal(err)
		}

		for path, content := range map[string]string{"/data" + recordSuffix: tt.record, metadataFile: tt.meta} {
			if content != "" {
				err = errors.Join(err, os.WriteFile(dir+path, []byte(content), 0o600))
			}
		}

		store := NewStore(files, func(string) string { return dir })
		if store.Had("data") != (tt.record != "") {
			t.Errorf("%s: Had is wrong", name)
		}

		// An update must repair nothing that an operator has to look at.
		_, _ = store.Update(t.Context(), "data", func(l *Volume) { l.Cluster = true })

		l, getErr := store.Get("data")
		if got := fmt.Sprintln(l.Text(), errors.Join(getErr, err, files.Close())); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[record](t, format(), "../../manager/testdata/state-*/*"+recordSuffix)
}
