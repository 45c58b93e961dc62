package rcd_test

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestReplay_mayBeRepeated(t *testing.T) {
	h := hosttest.NewFreeBSD(t)
	replay := func(verb string) error {
		return rcd.Replay(t.Context(), h, command.Cmd{Argv: rcd.Command(verb, "a.service")})
	}

	for verb := range strings.FieldsSeq("reload start start reload stop stop enable") {
		h.Must(replay(verb))
	}

	if got := h.Ran(); got != "service a onestart; service a onereload; service a onestop; service a enable" {
		t.Errorf("ran %s", got)
	}

	h.OnCommand = func(command.Cmd) ([]byte, error) { return nil, os.ErrInvalid }
	h.ExpectError(replay("start"), "invalid")
}

func TestReplay_disablesAMissingUnit(t *testing.T) {
	const missing = "Unit nginx.service does not exist"

	for _, tt := range []struct {
		verb    string
		stderr  string
		wantErr bool
	}{
		{"disable", missing, false},
		{"disable", "Access denied", true},
		{"enable", missing, true},
	} {
		run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
			return nil, &command.ExitError{Code: 1, Stderr: tt.stderr}
		})

		err := rcd.Replay(t.Context(), run, command.Cmd{Argv: []string{"systemctl", tt.verb, "--", "nginx.service"}})
		if (err != nil) != tt.wantErr {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
