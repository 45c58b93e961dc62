package packages

import (
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/recorded"
)

// The lock of a running pacman stays, even if Keel may not see what that process has open.
func TestPacman_keepsALockThatMayBeInUse(t *testing.T) {
	for _, process := range []string{"pacman", "init"} {
		root := t.TempDir()
		put(t, root, map[string]string{
			pacmanLock: "", "/var/log/pacman.log": "", "/proc/42/comm": process + "\n",
			"/proc/42/fd/3": "", // readlink fails: it is no symlink
		})
		_, stale, err := pacman{}.killed(contract.Call(t, root, nil, nil).Files)
		if want := process != "pacman"; stale != want || err != nil {
			t.Errorf("with process %s: stale %t, error %v, want %t", process, stale, err, want)
		}
	}
}

func TestPacman_failed(t *testing.T) {
	for log, want := range map[string]string{
		"":                    "",
		"installed a (1-1)\n": "",
		"error: problem occurred while installing a\ninstalled a (1-1)\ninstalled b (1-1)\n":        "a",
		"error: problem occurred while upgrading a\nupgraded a (1-1 -> 2-1)\nreinstalled a (2-1)\n": "",
		"error: problem occurred while installing a\ninstalled a (1-1)\nremoved a (1-1)\n":          "",
		"error: problem occurred while installing a\ntransaction failed\n":                          "",
	} {
		root, text := t.TempDir(), ""
		for line := range strings.Lines(log) {
			text += "[2026-12-17T09:25:11+0000] [ALPM] " + line
		}
		put(t, root, map[string]string{pacmanLog: text})
		if got, err := (pacman{}).failed(contract.View(t, root)); strings.Join(got, " ") != want || err != nil {
			t.Errorf("got %q, %v, want %q after\n%s", got, err, want, log)
		}
	}
}

// A package that could not be unpacked is installed again with the next one, unless no
// repository has it any more: then pacman would install neither.
func TestPacman_installsAgainWhatTheListsHave(t *testing.T) {
	root := t.TempDir()
	put(t, root, map[string]string{pacmanLog: "[x] [ALPM] error: problem occurred while installing gone\n[x] [ALPM] installed gone (1-1)\n" +
		"[x] [ALPM] error: problem occurred while installing b\n[x] [ALPM] installed b (1-1)\n"})
	argv := func(args ...string) command.Cmd { return command.Cmd{Argv: append([]string{"pacman"}, args...)} }
	machine := &recorded.Runner{Script: []recorded.Exchange{
		{Cmd: argv("-Si", "--", "a"), Stdout: "Name            : a\nVersion         : 1-1\n"},
		{Cmd: argv("-Qu"), Err: &command.ExitError{Code: 1}},
		{Cmd: argv("-Si", "--", "gone"), Err: &command.ExitError{Code: 1, Stderr: "error: package 'gone' was not found\n"}},
		{Cmd: argv("-Si", "--", "b"), Stdout: "Name            : b\nVersion         : 1-1\n"},
		{Cmd: argv("-S", "--noconfirm", "--", "a", "b")},
	}}
	c, notes := contract.Call(t, root, machine, nil), ""
	c.Note = func(sentence string) { notes += sentence }
	if err := (pacman{}).install(t.Context(), c, Change{Items: []Item{{Name: "a", Version: "1-1"}}}); err != nil {
		t.Error(err)
	}
	if err := machine.Left(); err != nil || !strings.Contains(notes, "package gone, and no repository has it") {
		t.Errorf("%v, notes %q", err, notes)
	}
}
