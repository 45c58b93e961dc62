package packages

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

// fixedOutput responds to every command with the same text, as an error if it fails.
type fixedOutput struct {
	text  string
	fails bool
}

func (o *fixedOutput) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	if o.fails {
		return []byte(o.text), &command.ExitError{Cmd: c, Code: 1, Stderr: o.text}
	}
	return []byte(o.text), nil
}

// No output of a package manager causes a panic.
func FuzzTools(f *testing.F) {
	for name := range managers() {
		text, err := os.ReadFile("testdata/" + name + ".txt")
		if err != nil {
			continue // apk has none
		}
		script, err := recorded.Script(string(text))
		if err != nil {
			f.Fatal(err)
		}
		seen := map[string]bool{}
		for _, x := range script {
			if verb := strings.Join(x.Cmd.Argv[:min(5, len(x.Cmd.Argv))], " "); x.Stdout != "" && !seen[verb] {
				seen[verb] = true
				f.Add(x.Stdout, false)
			}
		}
	}
	f.Add("\n", true)
	f.Add("Obsoleting Packages\nkeel-tool noarch 1-1\n", false)
	run := &fixedOutput{}
	l := contract.Call(f, f.TempDir(), run, nil).Request
	l.Query = run
	f.Fuzz(func(t *testing.T, text string, fails bool) {
		*run = fixedOutput{text, fails}
		for _, m := range managers() {
			_, _ = m.Installed(t.Context(), l, "keel-tool")
			_, _ = m.Newer(t.Context(), l)
			_, _ = m.Offer(t.Context(), l, "keel-tool")
			_, _ = m.Owned(t.Context(), l, []string{"/etc/a"})
		}
	})
}
