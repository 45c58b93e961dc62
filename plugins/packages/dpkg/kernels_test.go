package dpkg

import (
	"context"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestUnusedKernels_removesNothingElse(t *testing.T) {
	const (
		old       = "Remv linux-image-6.8.0-1-generic [1]\n"
		installed = "dpkg\tamd64\tinstall\tinstalled\t1\n" +
			"linux-image-6.8.0-1-generic\tamd64\tinstall\tinstalled\t1\nlinux-image-6.8.0-2-generic\tamd64\tinstall\tinstalled\t2\n"
	)

	for _, tt := range []struct {
		name      string
		selection Selection
		removes   string // what apt would remove with the old kernel
		want      int
	}{
		{name: "an old kernel", removes: old, want: 1},
		{name: "a package needs it", removes: "Remv driver [1]\n" + old},
		{name: "a resource pins it", removes: old, selection: Selection{Forbids: func(string, string) bool { return true }}},
		{name: "an upgrade of named packages", removes: old, selection: Selection{Names: []string{"web"}}},
	} {
		answer := func(_ context.Context, cmd command.Cmd) ([]byte, error) {
			switch {
			case cmd.Argv[0] == "dpkg-query":
				return []byte(installed), nil
			case slices.Contains(cmd.Argv, "autoremove"):
				return []byte(old), nil
			default:
				return []byte(tt.removes), nil
			}
		}

		r := Reader{Files: &hosttest.New(t).Tree.View, Query: command.RunnerFunc(answer)}

		if got, err := r.UnusedKernels(t.Context(), tt.selection); len(got) != tt.want || err != nil {
			t.Errorf("%s: got %v, %v", tt.name, got, err)
		}
	}
}
