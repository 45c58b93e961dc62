package tools_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

// make test-freebsd runs these commands with the real pw.
func TestNative(t *testing.T) {
	for shadow, want := range map[string]string{
		"useradd -M -r -g staff -- new":   `pw useradd -n new -u 997 -g staff -c ""`,
		"useradd -m -r -u 70 -c x -- new": "pw useradd -n new -u 70 -c x -m",
		"useradd -m -d /etc -- new":       `pw useradd -n new -d /etc -c ""`,
		"useradd -m -d /loop/a -- new":    "/loop",
		"userdel -- ops":                  "pw -V /etc userdel -n ops",
		"userdel -- dana":                 "pw would remove group dana, the primary group of user old",
		"usermod -a -G staff -- ops":      "pw groupmod -n staff -m ops",
		"usermod -G staff -- ops":         "pw groupmod -n staff -m ops; pw groupmod -n wheel -d ops",
		"usermod -L -s /bin/x -- dana":    "pw usermod -n dana -s /bin/x -H 0*$6$dana\n",
		"usermod -U -- old":               "pw usermod -n old -H 0$6$old\n",
		"usermod -U -- ops":               "",
		"groupadd -r -- new":              "pw groupadd -n new -g 997",
		"groupadd -f -g 20 -- staff":      "",
		"groupdel -- taken":               "pw groupdel -n taken",
		"groupdel -- ops":                 "group ops is the primary group of user ops: remove that user first",
	} {
		h := hosttest.NewFreeBSD(t)
		h.Replace("/etc/passwd", "", "old:*:999:1001::/:/bin/sh\n")
		h.Replace("/etc/master.passwd", "", "old:*LOCKED*$6$old:999\n")
		h.Replace("/etc/group", "", "taken:*:998:\n")
		h.Must(os.Symlink("loop", h.Root+"/loop"))

		input := ""
		h.OnCommand = func(c command.Cmd) ([]byte, error) {
			input += string(c.Stdin)
			return nil, nil
		}

		_, err := tools.Native(h, &h.Tree.View).Run(t.Context(), command.Cmd{Argv: strings.Fields(shadow)})
		if err != nil {
			h.ExpectError(err, want)
			want = ""
		}

		if got := h.Ran() + input; got != want {
			t.Errorf("%s: got %q, want %q", shadow, got, want)
		}
	}
}

func TestNative_leavesNoGroupUnlessItHasJoinedTheOthers(t *testing.T) {
	h := hosttest.NewFreeBSD(t)
	h.OnCommand = func(command.Cmd) ([]byte, error) { return nil, os.ErrInvalid }

	_, err := tools.Native(h, &h.Tree.View).Run(t.Context(), command.Cmd{Argv: strings.Fields("usermod -G staff -- ops")})
	if err == nil || h.Ran() != "pw groupmod -n staff -m ops" {
		t.Errorf("ran %q, %v", h.Ran(), err)
	}
}

func TestReverse_withPW(t *testing.T) {
	const password = "pw usermod -n dana -L staff -p 0 -e 4000000000 -H 0"

	for _, tt := range []struct{ change, since, want string }{
		{"usermod -L -- dana", "", "[] [" + password + "]"},
		{"usermod -L -- dana", "usermod -p $6$new -- dana", "[password] []"},
		{"userdel -- dana", "useradd -u 1001 -g 1001 -s /bin/sh -- dana", "[] [" + password + "]"},
		{"groupdel -- wheel", "", "[] [groupadd -g 0 -- wheel pw groupmod -n wheel -M ops,root]"},
	} {
		h := hosttest.NewFreeBSD(t).Fake
		draft := host.NewDraft(&h.Tree.View)

		changes := pretend(h, draft, tt.change)
		pretend(h, draft, tt.since)

		r, err := tools.Reverse(draft, changes[0])
		h.Must(err)
		r.Keep(r.Overwrites...)

		if got := fmt.Sprint(r.Overwrites, r.Commands()); got != tt.want {
			t.Errorf("%s, then %s:\n got %s\nwant %s", tt.change, tt.since, got, tt.want)
		}
	}
}

func TestRecording_knowsTheHomeThatPWMakes(t *testing.T) {
	h := hosttest.NewFreeBSD(t)
	h.Write("/usr/share/skel/dot.profile", "")

	paths := ""
	note := host.RecorderFunc(func(_ context.Context, c host.Change) error {
		paths += c.Path() + " "
		return nil
	})

	_, err := tools.Recording(h, h.Tree, note).Run(t.Context(), command.Cmd{Argv: strings.Fields("useradd -m -- erin")})
	if err != nil || !strings.Contains(paths, "/home/erin/.profile ") || !tools.IsAccountFile("/etc/master.passwd") {
		t.Errorf("recorded %s, %v", paths, err)
	}
}
