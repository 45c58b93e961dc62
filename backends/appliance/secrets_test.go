package appliance

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/parts"
)

func TestReadSecret_needsAProtectedTextFile(t *testing.T) {
	for name, tc := range map[string]struct {
		text    string
		mode    fs.FileMode
		foreign bool
		symlink bool
		want    string
	}{
		"protected":      {text: "a\n", mode: 0o600},
		"group-readable": {text: "a", mode: 0o640, want: "0600 or stricter"},
		"world-writable": {text: "a", mode: 0o602, want: "0600 or stricter"},
		"foreign":        {text: "a", mode: 0o600, foreign: true, want: "owned by root"},
		"symlink":        {text: "a", mode: 0o600, symlink: true, want: "regular file"},
		"empty":          {text: "\n", mode: 0o600, want: "UTF-8 text"},
		"NUL":            {text: "a\x00", mode: 0o600, want: "UTF-8 text"},
		"binary":         {text: "\xff", mode: 0o600, want: "UTF-8 text"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			path := root + "/secret"
			err := errors.Join(os.WriteFile(path, []byte(tc.text), 0o600), os.Chmod(path, tc.mode))

			switch {
			case tc.foreign:
				parts.Need(t, "root")
				err = errors.Join(err, os.Chown(path, 1234, 1234))
			case tc.symlink:
				err = errors.Join(err, os.Rename(path, root+"/real"), os.Symlink("real", path))
			}

			if err != nil {
				t.Fatal(err)
			}

			files, err := host.OpenView(root)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = files.Close() })

			_, err = readSecret(files, os.Getuid(), "/secret")
			if (err == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("readSecret = %v, want %q", err, tc.want)
			}
		})
	}
}
