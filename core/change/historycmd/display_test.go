package historycmd

import (
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
)

func TestDisplay_showsOnlyWhatWasPublicOnBothSides(t *testing.T) {
	f := newFixture(t)
	f.Write("/listable/a", "")
	f.Must(errors.Join(os.Chmod(f.Root+"/etc", 0o755), os.Chmod(f.Root+"/listable", 0o754)))

	d := display{files: &f.Tree.View, redact: f.backends().Redact}
	public := version{host.Fingerprint{Mode: 0o644}, []byte("hunter2")}
	private := version{host.Fingerprint{Mode: 0o751}, []byte("hunter2")}

	for name, tt := range map[string]struct {
		path   string
		before version
		after  version
		secret bool
	}{
		"public":              {"/etc/a", public, public, false},
		"it was private":      {"/etc/a", private, public, false},
		"it becomes private":  {"/etc/a", public, private, false},
		"a secret record":     {"/etc/a", public, public, true},
		"a closed directory":  {"/listable/a", public, public, false},
		"a removed directory": {"/gone/a", public, public, false},
		"more keys":           {"/etc/authorized_keys2", public, public, false},
	} {
		record := &host.UndoRecord{File: &host.FileState{Path: []byte(tt.path)}, Secret: tt.secret}

		got := d.texts(&history.Document{}, record, tt.before, tt.after)
		if shown := len(got.Observed)+len(got.Declared) > 0; shown != (name == "public") {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
