package manifest

import (
	"os"
	"slices"
	"testing"

	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestRecord_storedFormat(t *testing.T) {
	root := t.TempDir()
	statetest.Install(t, "appliance", root)

	stored, err := readRecord(appliancetest.HostAt(t, root, nil), "web")
	if err != nil || !slices.Equal(stored.Overlays, []string{"cache"}) {
		t.Errorf("loaded %+v, %v", stored, err)
	}

	spec := appliancetest.ParseSpec(t, "{version: 1, appliance: {name: web}, overlays: {cache: enabled}}")
	if content, err := os.ReadFile(root + RecordFile); string(content) != Record(spec) {
		t.Errorf("the checked-in record is %q (%v), but it is now written as %q", content, err, Record(spec))
	}

	statetest.PutNewer(t, root+RecordFile)
	_, err = readRecord(appliancetest.HostAt(t, root, nil), "web")
	statetest.ExpectNewer(t, err)
}
