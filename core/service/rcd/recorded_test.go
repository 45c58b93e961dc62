package rcd_test

import (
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
