package agent

import (
	"testing"

	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/test/support/parts"
)

// Otherwise keel compose cp would follow a jail's symlink in the directory of a named volume.
func TestOpen_marksTheStateDirectoryAsWritableForJails(t *testing.T) {
	parts.Need(t, "root")

	h := newTestHost(t)

	a, err := open(t.Context(), h.env(), h.settings)
	h.must(err)

	defer a.release()

	if permission.WritableAbove(h.settings.StateDir+"/data/volume/link", nil) == "" {
		t.Error("a client would trust the symlinks in the state directory")
	}
}
