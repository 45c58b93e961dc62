package volumefs_test

import (
	"os/exec"
	"testing"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

func TestIndex_knowsWhenTimesHideAChange(t *testing.T) {
	const (
		prepare  = `mkdir one two; echo 1 >one/file; echo 2 >two/file; touch -d 2020-01-01 one/file two/file`
		newFile  = "echo 3 >new; touch -d 2020-01-01 new"
		disguise = "echo 4 >other; touch -d 2020-01-01 other; mv other "
	)

	for _, tt := range []struct {
		name string

		// These run during the first snapshot, between the two, and just after the second.
		first   string
		between string
		second  string

		revealed bool
	}{
		{name: "nothing", revealed: true},
		{name: "a later write", between: "echo 3 >one/file", revealed: true},
		{name: "a file that keeps growing", first: "echo >>one/file", between: "echo >>one/file", revealed: true},
		{name: "a new file with an old time", between: newFile, revealed: true},
		{name: "a deleted file", between: "rm one/file", revealed: true},
		{name: "a write whose time is set back", between: disguise + "one/file"},
		{name: "swapped directories", between: "mv one three; mv two one"},
		{name: "a write at the time of the snapshot", first: "echo 3 >one/file"},
		{name: "a disguise during the second snapshot", second: disguise + "one/file"},
		{name: "a disguised file that came during the first", first: newFile, between: disguise + "new"},
		{name: "a disguised file that goes after the second", between: disguise + "one/file", second: "rm one/file"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()

			run := func(script string) {
				cmd := exec.Command("sh", "-ec", script)
				cmd.Dir = dir

				if out, err := cmd.CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
			}

			run(prepare)

			first := volumefs.BeginIndex(t.Context(), dir, nil)
			run(tt.first)
			first = first.End(t.Context())

			run(tt.between)

			second := volumefs.BeginIndex(t.Context(), dir, first)
			run(tt.second)
			second = second.End(t.Context())

			// On a file system that does not record every change, there is no index.
			want := tt.revealed && first != nil

			if got := first.RevealsChanges(second); got != want {
				t.Errorf("got %t, want %t", got, want)
			}
		})
	}
}
