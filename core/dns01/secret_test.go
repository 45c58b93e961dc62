package dns01

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

func TestReadSecret_needsAPrivateFile(t *testing.T) {
	for mode, private := range map[fs.FileMode]bool{0o600: true, 0o640: false, 0o620: false, 0o604: false, 0o602: false} {
		file := t.TempDir() + "/secret"
		if err := errors.Join(os.WriteFile(file, []byte("a"), mode), os.Chmod(file, mode)); err != nil {
			t.Fatal(err)
		}

		if _, err := ReadSecret(t.Context(), file); (err == nil) != private {
			t.Errorf("%s: got %v", mode, err)
		}
	}
}
