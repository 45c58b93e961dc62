package service

import (
	"os"
	"testing"

	"github.com/tlspu/keel/test/support/contract"
)

func TestNoteObstacles_protectsUnitFiles(t *testing.T) {
	root := t.TempDir()
	contract.Files(persistent+"/local.service", "[Service]")(t, root)

	if err := os.Symlink("/opt/linked.service", root+persistent+"/linked.service"); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		unit, setting  string
		value, refused bool
	}{
		{"packaged.service", masked, true, false},
		{"local.service", masked, true, true},
		{"local.service", enabled, false, false},
		{"linked.service", enabled, false, true},
	} {
		found := fields{masked: {Value: false}}

		err := noteObstacles(contract.View(t, root), desired{unit: tt.unit, settings: map[string]bool{tt.setting: tt.value}}, found)
		if note := found[tt.setting].Note; err != nil || (note != "") != tt.refused {
			t.Errorf("%+v: got %q, %v", tt, note, err)
		}
	}
}
