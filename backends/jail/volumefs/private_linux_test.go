package volumefs

import (
	"os"
	"testing"
)

func TestOpenPrivate_refusesWhatWasPutInItsPlace(t *testing.T) {
	dir := t.TempDir()
	check(t, os.Mkdir(dir+"/open", 0o755), os.Mkdir(dir+"/own", 0o700), os.Symlink("own", dir+"/link"))

	if os.Geteuid() == 0 {
		check(t, os.Mkdir(dir+"/foreign", 0o700), os.Chown(dir+"/foreign", 1, 1))
	}

	for _, name := range []string{"open", "link", "foreign"} {
		if _, err := openPrivate(dir + "/" + name); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}
