package freebsd

import (
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestFiles_arePrivate(t *testing.T) {
	dir := t.TempDir()
	m := mounts{new(system)}

	err := errors.Join(
		saveState(t.Context(), dir+"/state/file", processSpec{}),
		writeFile(t.Context(), dir+"/written/file", "hunter2"),
		linkFile(dir+"/written/file", dir+"/linked/file"),
		m.storeFile(t.Context(), dir+"/stored", dir, driver.File{Mode: 0o400}),
		os.Mkdir(dir+"/volumes", 0o755),
		m.hideParent(dir+"/volumes/data"),
	)
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"state", "state/file", "written", "written/file", "linked", "stored", "volumes"} {
		if info, err := os.Stat(dir + "/" + name); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s is not private: %v", name, err)
		}
	}
}
