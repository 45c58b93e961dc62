package netthread

import (
	"os"
	"testing"
)

func TestIn_neverFallsBackToTheHost(t *testing.T) {
	for _, path := range []string{t.TempDir() + "/missing", os.DevNull} {
		err := In(path, func() error {
			t.Errorf("%s: it has run in the host's network", path)
			return nil
		})
		if err == nil {
			t.Errorf("%s counts as a namespace", path)
		}
	}
}
