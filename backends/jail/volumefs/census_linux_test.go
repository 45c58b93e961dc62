package volumefs_test

import (
	"os/exec"
	"testing"

	"github.com/tlspu/keel/backends/jail/volumefs"
)

func TestCensus_knowsWhenTimesHideAChange(t *testing.T) {
	const prepare = `mkdir one two; echo 1 >one/file; echo 2 >two/file; touch -d 2020-01-01 one/file two/file`

	for _, tt := range []struct {
		name     string
		change   string
		revealed bool
	}{
		{"nothing", ":", true},
		{"a later write", "echo 3 >one/file; touch -d tomorrow one/file", true},
		{"a new file with an old time", "echo 3 >new; touch -d 2020-01-01 new", true},
		{"a deleted file", "rm one/file", true},
		{"a write whose time is set back", "echo 3 >one/new; touch -d 2020-01-01 one/new; mv one/new one/file", false},
		{"swapped directories", "mv one three; mv two one", false},
		{"a write at the time of the snapshot", "echo 3 >one/file; touch -r began one/file", false},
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

			census := volumefs.BeginCensus(t.Context(), dir)
			run("mkdir began")
			census.End()

			run(tt.change)

			// On a file system that does not record every change, there is no census.
			want := tt.revealed && census != nil

			if got := census.RevealsChanges(t.Context(), dir); got != want {
				t.Errorf("got %t, want %t", got, want)
			}
		})
	}
}
