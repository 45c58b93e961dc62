package recorded_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/recorded"
)

func TestRecorded_mismatch(t *testing.T) {
	list := command.Cmd{Argv: []string{"zfs", "list"}}
	tests := []struct {
		name    string
		script  []command.Cmd
		run     []command.Cmd
		wantErr string // of the last Run, and of Left
		left    string // of Left, if Run has no error
	}{
		{"all played", []command.Cmd{list, list}, []command.Cmd{list, list}, "", ""},
		{"another command", []command.Cmd{list}, []command.Cmd{{Argv: []string{"zfs", "get"}}}, "command 1 of 1: want: zfs list\ngot: zfs get", ""},
		{"one word joined", []command.Cmd{list}, []command.Cmd{{Argv: []string{"zfs list"}}}, `got: "zfs list"`, ""},
		{"other input", []command.Cmd{{Argv: []string{"cat"}, Stdin: []byte("a")}}, []command.Cmd{{Argv: []string{"cat"}}}, `want stdin "a", got ""`, ""},
		{"environment where the script has one", []command.Cmd{{Argv: []string{"env"}, Env: []string{"A=1"}}}, []command.Cmd{{Argv: []string{"env"}}}, `want environment ["A=1"], got []`, ""},
		{"environment that the script does not name", []command.Cmd{{Argv: []string{"env"}}}, []command.Cmd{{Argv: []string{"env"}, Env: []string{"A=1"}}}, "", ""},
		{"too many", []command.Cmd{list}, []command.Cmd{list, list}, "script of 1 commands has ended, and then came: zfs list", ""},
		{"a mismatch stays", []command.Cmd{list}, []command.Cmd{{Argv: []string{"zfs"}}, list}, "want: zfs list\ngot: zfs", ""},
		{"too few", []command.Cmd{list, list, list}, []command.Cmd{list}, "", "2 of 3 commands were not run, next would be: zfs list"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			machine := &recorded.Runner{}
			for _, c := range tt.script {
				machine.Script = append(machine.Script, recorded.Exchange{Cmd: c})
			}
			var err error
			for _, c := range tt.run {
				_, err = machine.Run(t.Context(), c)
			}
			wantText(t, "Run", err, tt.wantErr)
			left := tt.left
			if left == "" {
				left = tt.wantErr
			}
			wantText(t, "Left", machine.Left(), left)
		})
	}
}

func TestRecorded_exitErrorGetsTheCommand(t *testing.T) {
	scripted := &command.ExitError{Code: 1, Stderr: "no such pool\n"}
	machine := &recorded.Runner{Script: []recorded.Exchange{{Cmd: command.Cmd{Argv: []string{"zfs"}}, Stdout: "half", Err: scripted}}}
	out, err := machine.Run(t.Context(), command.Cmd{Argv: []string{"zfs"}})
	var exit *command.ExitError
	if !errors.As(err, &exit) || exit.Code != 1 || exit.Cmd.String() != "zfs" || string(out) != "half" {
		t.Errorf("got %q, %v", out, err)
	}
	if scripted.Cmd.Argv != nil {
		t.Error("the script was written to")
	}
}

func TestRecorded_cancelledRunsNothing(t *testing.T) {
	machine := &recorded.Runner{Script: []recorded.Exchange{{Cmd: command.Cmd{Argv: []string{"true"}}}}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := machine.Run(ctx, command.Cmd{Argv: []string{"true"}}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want it cancelled", err)
	}
	wantText(t, "Left", machine.Left(), "1 of 1 commands were not run")
}

// wantText checks that err contains text, or is nil if text is empty.
func wantText(t *testing.T, what string, err error, text string) {
	t.Helper()
	switch {
	case text == "" && err != nil:
		t.Errorf("%s: %v, want no error", what, err)
	case text != "" && (err == nil || !strings.Contains(err.Error(), text)):
		t.Errorf("%s: got %v, want an error that holds %q", what, err, text)
	}
}

// A recorded transcript replays the same way.
func TestRecorder_playsBack(t *testing.T) {
	commands := []command.Cmd{
		{Argv: []string{"printf", `a\n\n b\n`}},
		{Argv: []string{"sh", "-c", `echo "$0"; echo said >&2; exit 3`, "", "a  b"}},
		{Argv: []string{"sh", "-c", `echo "a " >"$0"`, filepath.Join(t.TempDir(), "file")}},
		{Argv: []string{"true"}},
	}
	file := commands[2].Argv[3]
	machine := &recorded.Recorder{Next: command.Exec{}, Root: filepath.Dir(file), Files: []string{"/file"}}
	run := func(r command.Runner) (said []string) {
		for _, c := range commands {
			out, err := r.Run(t.Context(), c)
			said = append(said, string(out), fmt.Sprint(err))
		}
		return said
	}
	want := run(machine)
	script, err := recorded.Script(machine.Transcript.String())
	if err != nil {
		t.Fatal(err)
	}
	player := &recorded.Runner{Script: script, Root: t.TempDir()}
	if diff := cmp.Diff(want, run(player)); diff != "" || player.Left() != nil {
		t.Errorf("played back (-want +got), %v:\n%s", player.Left(), diff)
	}
	if text, err := os.ReadFile(filepath.Join(player.Root, "file")); err != nil || string(text) != "a \n" {
		t.Errorf("the file that was written holds %q, %v", text, err)
	}
	for _, bad := range []string{"| a\n", "$ a\n+ b\n", "$ a\n! b\n", "$ a\n= b\n", "$ \"a\n", "$ a\nno response: b\n"} {
		if _, err := recorded.Script(bad); err == nil {
			t.Errorf("%q is read", bad)
		}
	}
}
