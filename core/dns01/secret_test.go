package dns01

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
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

func TestReadSecret_checksTheFileBehindASymlink(t *testing.T) {
	file := t.TempDir() + "/secret"
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chmod(file, 0o644), os.Symlink(file, file+".link")); err != nil {
		t.Fatal(err)
	}

	if _, err := ReadSecret(t.Context(), file+".link"); !strings.Contains(fmt.Sprint(err), "chmod 600") {
		t.Errorf("got %v", err)
	}
}
