package tools_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

// pretend makes the changes of commands, separated by semicolons, in a draft.
func pretend(f *hosttest.Fake, draft *host.Draft, lines string) (changes []*host.AccountState) {
	for line := range strings.SplitSeq(lines, ";") {
		change, err := tools.Predict(draft, strings.Fields(line))
		f.Must(err)

		if change != nil {
			change.Predicted = false
			changes = append(changes, change)
			f.Must(tools.AccountOf(change).Stage(draft, change.After))
		}
	}

	return changes
}

func TestReverse(t *testing.T) {
	const ages = "chage -d 1 -m 0 -M 99999 -W 7 -I -1 -E -1 -- dana"

	for _, tt := range []struct {
		change string
		since  string
		want   string
	}{
		{"usermod -s /bin/bash -- dana", "usermod -G adm -p $y$new -- dana", "[] [usermod -s /bin/sh -- dana]"},
		{"usermod -s /bin/bash -G sudo -- dana", "usermod -s /bin/zsh -a -G adm -- dana", "[shell] [usermod -G adm -- dana]"},
		{"usermod -g adm -- dana", "", "[] [usermod -g 1001 -- dana]"},
		{"usermod -L -- dana", "", "[] [chpasswd -e " + ages + "]"},
		{"usermod -L -- dana", "usermod -p $y$new -- dana", "[password] []"},
		{"usermod -L -- dana", "userdel -- dana", "the user was removed after the change"},
		{"usermod -G adm -- ops", "userdel -- ops; useradd -u 7 -- ops", "the name now belongs to another user, with the ID 7"},
		{"usermod -G adm -- ops", "groupdel -- sudo", `[] [usermod -G "" -- ops]`},
		{"useradd -u 7 -G sudo -- erin", "useradd -u 8 -- fred", `[] [usermod -G "" -- erin userdel -- erin]`},
		{"useradd -u 7 -- erin", "usermod -p $y$new -- erin", "[password] []"},
		{"useradd -u 7 -- erin", "usermod -p * -- erin", "[] [userdel -- erin]"},
		{"useradd -u 7 -- erin", "userdel -- erin", "[] []"},
		{"useradd -u 7 -g 4 -- adm", "", "[] [userdel -- adm groupadd -f -g 4 -- adm]"},
		{"userdel -- dana", "", "[] [groupadd -f -g 1001 -- dana useradd -M -d /home/dana -g 1001 -s /bin/sh -u 1001 -- dana chpasswd -e " + ages + "]"},
		{"userdel -- dana", "useradd -u 1001 -g 1001 -s /bin/sh -- dana", "[] [chpasswd -e " + ages + "]"},
		{"userdel -- ops", "useradd -u 1000 -g 1000 -s /bin/sh -p $y$new -- ops", "[member sudo password password date] []"},
		{"userdel -- dana", "useradd -u 1001 -- erin", "the account's number 1001 belongs to user erin now"},
		{"userdel -- dana", "groupdel -- dana; groupadd -g 1001 -- web", "the number 1001 of the user's group belongs to group web now"},
		{"groupadd -g 7 -- web", "groupdel -- web; groupadd -g 8 -- web", "the name now belongs to another group, with the ID 8"},
		{"groupdel -- adm", "groupadd -g 4 -- web", "the account's number 4 belongs to group web now"},
		{"groupdel -- sudo", "userdel -- ops; groupadd -g 9 -- ops", "[] [groupadd -g 27 -- sudo]"},
		{"useradd -u 7 -- erin", "usermod -s /bin/zsh -- erin", "[shell] []"},
		{"usermod -G adm -- ops", "", "[] [usermod -G sudo -- ops]"},
		{"userdel -- dana", "useradd -u 1001 -g 1001 -s /bin/false -- dana", "[shell] [chpasswd -e " + ages + "]"},
		{"groupdel -- sudo", "", "[] [groupadd -g 27 -- sudo gpasswd -M ops -- sudo]"},
		{"groupadd -g 7 -- web", "", "[] [groupdel -- web]"},
		{"groupadd -g 7 -- web", "usermod -G web -- dana", "[member dana] []"},
	} {
		h := hosttest.New(t)
		draft := host.NewDraft(&h.Tree.View)

		changes := pretend(h, draft, tt.change)
		pretend(h, draft, tt.since)

		r, err := tools.Reverse(draft, changes[0])
		r.Keep(r.Overwrites...)

		got := fmt.Sprint(r.Overwrites, r.Commands())
		if err != nil {
			got = err.Error()
		}

		if got != tt.want {
			t.Errorf("%s, then %s:\n got %s\nwant %s", tt.change, tt.since, got, tt.want)
		}
	}
}

func TestCombine_leavesOutWhatOthersDidInBetween(t *testing.T) {
	h := hosttest.New(t)
	changes := pretend(h, host.NewDraft(&h.Tree.View), "usermod -G adm -- dana; usermod -c Dana -p $y$new -- dana; usermod -L -- dana")

	sum := tools.Combine([]*host.AccountState{changes[0], changes[2]})
	if got := fmt.Sprint(tools.Describe(sum.Before, sum.After)); got != "[membership: +adm password: set -> locked]" || sum.Before["password"] != "$y$new" {
		t.Errorf("got %s from %v", got, sum.Before)
	}
}

func TestRecording_runsNothingThatItCannotRecord(t *testing.T) {
	full := host.RecorderFunc(func(context.Context, host.Change) error { return fs.ErrInvalid })

	for _, line := range []string{"userdel -- dana", "groupdel -- adm"} {
		h := hosttest.New(t)

		if _, err := tools.Recording(h, h.Tree, full).Run(t.Context(), command.Cmd{Argv: strings.Fields(line)}); err == nil || h.Ran() != "" {
			t.Errorf("%s: ran %q, %v", line, h.Ran(), err)
		}
	}

	for _, file := range []string{"/etc/passwd", "/etc/shadow", "/etc/group"} {
		h := hosttest.New(t)
		h.Must(os.Remove(h.Root + file))
		h.Must(os.Mkdir(h.Root+file, 0o755))

		if _, err := tools.Recording(h, h.Tree, host.Recorders{}).Run(t.Context(), command.Cmd{Argv: strings.Fields("userdel -- dana")}); err == nil || h.Ran() != "" {
			t.Errorf("with an unreadable %s: ran %q, %v", file, h.Ran(), err)
		}
	}
}

func TestRecording_claimsOnlyANewHome(t *testing.T) {
	for home, want := range map[string]string{"/home/erin": "|/home/erin|/home/erin/.profile||", "/home/dana": "||"} {
		h := hosttest.New(t)
		h.Write("/etc/skel/.profile", "")

		got := ""
		recorder := host.RecorderFunc(func(_ context.Context, c host.Change) error {
			got += c.Path() + "|"
			return nil
		})

		if _, err := tools.Recording(h, h.Tree, recorder).Run(t.Context(), command.Cmd{Argv: strings.Fields("useradd -m -d " + home + " -- erin")}); err != nil || got != want {
			t.Errorf("%s: recorded %s, %v", home, got, err)
		}
	}
}

func TestLock_unlessItCertainlyOwnsNothing(t *testing.T) {
	for _, found := range []struct {
		out string
		err error
	}{{}, {out: "./srv"}, {err: context.DeadlineExceeded}} {
		h := hosttest.New(t)
		h.OnCommand = func(command.Cmd) ([]byte, error) { return []byte(found.out), found.err }

		r := tools.Reversal{Account: tools.Account{Kind: tools.User, Name: "ops"}}
		r.Now, _ = r.Read(h.Tree)

		if r.FindOwned(t.Context(), h) != "" {
			r.Lock()
		}

		if got := fmt.Sprint(r.Commands()); (got == `[usermod -G "" -- ops]`) != (found.out != "" || found.err != nil) {
			t.Errorf("%v: got %s", found, got)
		}
	}
}

// After a crash, only the prediction is known, which lacks what the tool has chosen.
func TestReverse_ofAPrediction(t *testing.T) {
	for since, want := range map[string]string{
		"-u 7 -s /bin/sh": "[]",
		"-u 7 -p $y$new":  "[password]",
		"-u 7 -G adm":     "[member adm]",
		"-u 7 -c Erin":    "[comment]",
	} {
		h := hosttest.New(t)
		draft := host.NewDraft(&h.Tree.View)

		predicted, err := tools.Predict(draft, strings.Fields("useradd -- erin"))
		h.Must(err)
		pretend(h, draft, "useradd "+since+" -- erin")

		if r, err := tools.Reverse(draft, predicted); err != nil || fmt.Sprint(r.Overwrites) != want {
			t.Errorf("%s: got %q, %v", since, r.Overwrites, err)
		}
	}
}

func TestCombine_startsFromTheFirstValue(t *testing.T) {
	h := hosttest.New(t)
	sum := tools.Combine(pretend(h, host.NewDraft(&h.Tree.View), "usermod -s /a -g adm -- ops; usermod -s /b -G adm -- ops"))

	const want = "[gid: 1000 -> 4 membership: +adm membership: -sudo shell: /bin/sh -> /b]"
	if got := fmt.Sprint(tools.Describe(sum.Before, sum.After)); got != want {
		t.Errorf("got %s", got)
	}
}

func TestIsAccountFile(t *testing.T) {
	for file, want := range map[string]bool{"/etc/passwd": true, "/etc/shadow": true, "/etc/group": true, "/etc/hosts": false} {
		if tools.IsAccountFile(file) != want {
			t.Errorf("%s: got %t", file, !want)
		}
	}
}

func TestFindOwned_searchesAllFileSystemsForItsNumber(t *testing.T) {
	const search = "find . ( -path ./proc -o -path ./sys -o -path ./dev -o -path ./run ) -prune -o -%s %d -print -quit"

	for kind, id := range map[string]int{tools.User: 7, tools.Group: 8} {
		got := ""
		run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			got = strings.Join(c.Argv, " ")
			return nil, nil
		})

		r := tools.Reversal{Account: tools.Account{Kind: kind}, Now: tools.State{"uid": "7", "gid": "8"}}
		r.FindOwned(t.Context(), run)

		if got != fmt.Sprintf(search, kind, id) {
			t.Errorf("%s: ran %s", kind, got)
		}
	}
}

func TestCommands_restoreTheEarlierPasswordAndExpiry(t *testing.T) {
	h := hosttest.New(t)
	h.Write("/etc/shadow", "dana:!$y$old:1:2:3:4:5:6:\n")
	draft := host.NewDraft(&h.Tree.View)

	r, err := tools.Reverse(draft, pretend(h, draft, "usermod -p $y$new -e 9 -- dana")[0])
	h.Must(err)

	got := r.Commands()
	if fmt.Sprint(got) != "[chpasswd -e chage -d 1 -m 2 -M 3 -W 4 -I 5 -E 6 -- dana]" {
		t.Fatalf("got %v", got)
	}

	if string(got[0].Stdin) != "dana:!$y$old\n" || !got[0].Finish || !got[1].Finish {
		t.Errorf("got %#v", got)
	}
}

func TestPredict_seesWhatTakesAccessAway(t *testing.T) {
	h := hosttest.New(t)

	for options, want := range map[string]string{
		"-e 1":           "[expiry:  -> 1]",
		"-d /srv":        "[home: /home/ops -> /srv]",
		"-a -G adm,dana": "[membership: +adm membership: +dana]",
		"-p *$y$hash":    "[password: none -> locked]",
	} {
		change := pretend(h, host.NewDraft(&h.Tree.View), "usermod "+options+" -- ops")[0]
		if got := fmt.Sprint(tools.Describe(change.Before, change.After)); got != want {
			t.Errorf("%s: got %s", options, got)
		}
	}
}

func TestGrantsAndLock(t *testing.T) {
	open := tools.State{"gid": "27", "password": "hash", "shell": "/bin/sh", "own group": "1000"}
	barred := tools.State{"gid": "1000", "password": "!hash", "shell": "/bin/false", "own group": "1000"}

	for want, r := range map[string]tools.Reversal{"[gid password shell]": {Now: barred, Want: open}, "[]": {Now: open, Want: barred}} {
		if got := fmt.Sprint(r.Grants()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	h := hosttest.New(t)
	h.Write("/etc/passwd", "eve:hash:7:7::/:/bin/sh\n")

	r, err := tools.Reverse(h.Tree, &host.AccountState{Kind: tools.User, Name: "eve"})
	r.Lock()

	if got := fmt.Sprint(r.Commands()); got != "[usermod -L -- eve]" || !r.Now.HasPassword() {
		t.Errorf("got %s, %v", got, err)
	}
}
