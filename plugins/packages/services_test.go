package packages

import (
	"context"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestRunningServices_verify(t *testing.T) {
	for properties, wantErr := range map[string]bool{
		"ActiveState=active\nInvocationID=old":                            false,
		"ActiveState=active\nInvocationID=new":                            false,
		"ActiveState=inactive\nInvocationID=":                             false,
		"ActiveState=failed\nInvocationID=new\nLoadState=not-found":       false,
		"ActiveState=failed\nInvocationID=old":                            true,
		"ActiveState=activating\nInvocationID=new\nSubState=auto-restart": true,
		"ActiveState=active\nInvocationID=new\nLoadState=bad-setting":     true,
	} {
		systemctl := func(_ context.Context, cmd command.Cmd) ([]byte, error) {
			if cmd.Argv[0] != "systemctl" {
				return nil, context.Canceled // there is no journal
			}

			return []byte(properties + "\n"), nil
		}

		running := runningServices{
			client: command.Systemd(command.RunnerFunc(systemctl)),
			before: map[string]systemd.State{"web.service": {InvocationID: "old"}},
		}

		if err := running.verify(t.Context()); (err != nil) != wantErr {
			t.Errorf("%q: got %v", properties, err)
		}
	}
}

func TestUpgrade_isOwedAgainWithoutAnExclusion(t *testing.T) {
	made := &upgrade{text: "a"}

	h := hosttest.New(t)
	h.Write(made.file(), `{"formatVersion":1,"text":"a","time":"2027-01-15T12:00:00Z","excluded":["db*"]}`)

	for exclude, want := range map[string]bool{"db*": true, "db* web": true, "web": false, "": false} {
		made.Exclude = strings.Fields(exclude)

		if isDone, _, err := made.recorded(&h.Tree.View); isDone != want || err != nil {
			t.Errorf("exclude %q: got %t, %v", exclude, isDone, err)
		}
	}
}
