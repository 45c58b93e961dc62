package restart_test

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/parts"
)

func TestVerify_inARealChroot(t *testing.T) {
	parts.Need(t, "root", "debian-root")
	root := parts.Dir("debian-root")
	run, err := command.At(root, command.Chroot)
	if err != nil {
		t.Fatal(err)
	}
	j := restart.NewFile(openTree(t, t.TempDir()), journal)
	if err := j.Save(t.Context(), record(restart.Ensuring, "dbus.service")); err != nil {
		t.Fatal(err)
	}
	_, err = verify(t.Context(), t, run, j)
	if err == nil || !strings.Contains(err.Error(), "use exec mode nsenter") {
		t.Errorf("got %v, want an error that names the mode that works", err)
	}
	if rec, ok, err := j.Load(t.Context()); !ok || err != nil || rec.Phase != restart.Ensuring {
		t.Errorf("journal: got %v, %t, %v, want it open as it was", rec, ok, err)
	}
}
