package file

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
)

// runs is a Runner made of a function.
type runs func(c command.Cmd) ([]byte, error)

func (r runs) Run(_ context.Context, c command.Cmd) ([]byte, error) { return r(c) }

// accepts is a Runner whose commands all succeed.
var accepts = runs(func(command.Cmd) ([]byte, error) { return nil, nil })

func TestEnsure_validate(t *testing.T) {
	for _, c := range []struct {
		name, out, stderr string
		secret            bool
		want, not         string
	}{
		{name: "explains on standard error", stderr: "line 1: bad option", want: "line 1: bad option"},
		{name: "explains on standard output", out: "line 2: bad option", want: "line 2: bad option"},
		{name: "the cause comes first, without the temporary path", stderr: "COPY: bad option", want: ": sudoers: bad option (validate: visudo failed with exit status 3)", not: "-c"},
		{name: "a secret", stderr: "line 1: bad option hunter2", secret: true, want: "exit status 3", not: "hunter2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := rooted(t, entry{path: "etc/sudoers", content: "old\n"})
			call := call(t, root, map[string]string{"path": "/etc/sudoers", "content": "hunter2\n", "validate": "visudo -c -f%s"})
			call.Sensitive = c.secret
			call.Run = runs(func(cmd command.Cmd) ([]byte, error) {
				copied, ok := strings.CutPrefix(cmd.Argv[2], "-f")
				if got, err := os.ReadFile(filepath.Join(root, copied)); !ok || err != nil || string(got) != "hunter2\n" {
					t.Errorf("%v checks %q, %v", cmd, got, err)
				}
				if got, err := os.ReadFile(filepath.Join(root, "etc/sudoers")); err != nil || string(got) != "old\n" {
					t.Errorf("while it is checked the file holds %q, %v", got, err)
				}
				return []byte(c.out), &command.ExitError{Cmd: cmd, Code: 3, Stderr: strings.ReplaceAll(c.stderr, "COPY", copied)}
			})
			changed, err := New().Ensure(t.Context(), call)
			if changed || err == nil || !strings.Contains(err.Error(), c.want) || c.not != "" && strings.Contains(err.Error(), c.not) {
				t.Errorf("got %v, %v, want an error with %q", changed, err, c.want)
			}
			holds(t, filepath.Join(root, "etc/sudoers"), "old\n", "0644")
			call.Run = accepts
			if changed, err := New().Ensure(t.Context(), call); !changed || err != nil {
				t.Errorf("accepted: got %v, %v", changed, err)
			}
		})
	}
}
