package manifest

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestCheckHook_acceptsOnlyWhatRootControls(t *testing.T) {
	for name, tc := range map[string]struct {
		hook    string
		modes   map[string]fs.FileMode
		foreign string // belongs to another user
		want    string
	}{
		"safe":           {hook: "/hooks/run"},
		"group-writable": {hook: "/hooks/run", modes: map[string]fs.FileMode{"/hooks/run": 0o775}, want: "writable"},
		"world-writable": {hook: "/hooks/run", modes: map[string]fs.FileMode{"/hooks/run": 0o757}, want: "writable"},
		"open directory": {hook: "/hooks/run", modes: map[string]fs.FileMode{"/hooks": 0o777}, want: "writable"},
		"not executable": {hook: "/hooks/run", modes: map[string]fs.FileMode{"/hooks/run": 0o644}, want: "executable"},
		"foreign":        {hook: "/hooks/run", foreign: "/hooks/run", want: "owned by root"},
		"same prefix":    {hook: "/hooks-run", want: "inside"},
		"a directory":    {hook: "/hooks", want: "executable"},
		"symlink out":    {hook: "/hooks/link", want: "inside"},
		"unclean":        {hook: "/tmp/../hooks/run", want: "inside"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			must.NoError(t, os.Chmod(root, 0o755))
			must.NoError(t, os.Mkdir(root+"/hooks", 0o755))
			must.NoError(t, os.WriteFile(root+"/hooks/run", nil, 0o755))
			must.NoError(t, os.WriteFile(root+"/hooks-run", nil, 0o755))
			must.NoError(t, os.Symlink("/hooks-run", root+"/hooks/link"))

			for path, mode := range tc.modes {
				must.NoError(t, os.Chmod(root+path, mode))
			}

			if tc.foreign != "" {
				parts.Need(t, "root")
				must.NoError(t, os.Chown(root+tc.foreign, 1234, 1234))
			}

			h, release, err := observe.Inspector{Root: root}.Open()
			must.NoError(t, err)
			t.Cleanup(release)

			err = CheckHook(h, "/hooks", tc.hook)
			if (err == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(err), tc.want) {
				t.Errorf("CheckHook = %v, want %q", err, tc.want)
			}
		})
	}
}
