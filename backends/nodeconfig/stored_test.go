package nodeconfig

import (
	"reflect"
	"slices"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestTriggers_storedFormat(t *testing.T) {
	record := triggerRecord{Resources: []string{"update-certificates"}}
	statetest.Check(t, "node-agent", newTriggers(nil, "motd", nil).path, triggerFormat(), record)
}

func TestTriggers_leaveANewerRecordAlone(t *testing.T) {
	root := t.TempDir()

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tree.Close() })

	pending := newTriggers(tree, "motd", nil)
	statetest.PutNewer(t, root+pending.path)

	_, err = pending.pending()
	statetest.ExpectNewer(t, err)
	statetest.ExpectNewer(t, pending.save(t.Context(), []string{"a"}))
	statetest.ExpectNewer(t, pending.save(t.Context(), nil))
}

// A node enforces the stored revision while it waits for an update slot, also after an upgrade of Keel.
func TestRevision_storedFormat(t *testing.T) {
	spec := v1alpha1.NodeConfigSpec{
		Type:   "file",
		Params: map[string]string{"path": "/etc/motd", "content": "not UTF-8: \xff"},
		Resources: []v1alpha1.Resource{
			{Name: "key", Type: "file", Params: map[string]string{"path": "/etc/key", "content": "\xff"}, When: "true"},
		},
		Services: []string{"a.service"},
		Reload:   []string{"b.service"},
		Prune:    true,

		AllowLockout: true,
	}
	config := &Config{secrecy: secrecy{sensitive: true, secretResources: map[string]bool{"key": true}, Hidden: []string{"\xff"}}}

	const path = "/revision.json" // on a host it is a part of the state of a rollout
	format := statefile.Format{Version: 1}

	statetest.Check(t, "node-agent", path, format, Revision{
		ID:       revisionID("uid", &v1alpha1.Rollout{Retry: 1}, "inputs"),
		Checksum: checksum(spec, true),
		Claims:   []handler.Claim{handler.Path("/etc/motd"), handler.Part("/etc/hosts", "line", "^127")},
		Content:  config.content(spec),
	})

	for _, file := range statetest.Files(t, "node-agent", path) {
		var revision Revision
		if err := format.LoadFile(file, &revision); err != nil {
			t.Fatal(err)
		}

		restored, err := new(Config).At(&revision)
		if err != nil {
			t.Fatal(err)
		}

		hidesAll := slices.Equal(restored.Hidden, config.Hidden)
		isSecret := restored.sensitive && restored.secretResources["key"] && hidesAll

		if !reflect.DeepEqual(restored.Spec, spec) || !isSecret {
			t.Errorf("%s restores %+v", file, restored)
		}
	}
}
