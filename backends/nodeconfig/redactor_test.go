package nodeconfig

import (
	"errors"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

func TestRedactor_withholdsErrorsThatMayHoldASecret(t *testing.T) {
	r := redactor{values: []string{"swordfish", `a"b"c`, "first\nsecond"}}

	for form, err := range map[string]error{
		"hsifdrows":    &command.ExitError{Cmd: command.Cmd{Argv: []string{"rev"}}, Code: 1, Stderr: "hsifdrows"},
		"swordfish":    &drift.Wait{Reason: "for swordfish"},
		"c3dvcmRmaXNo": errors.New("base64 c3dvcmRmaXNo"),
		`a\"b\"c`:      errors.New(`quoted "a\"b\"c"`),
		"second":       errors.New("one line: second"),
	} {
		if got := r.err(err); got == nil || strings.Contains(got.Error(), form) {
			t.Errorf("got %v, want an error without %s", got, form)
		}
	}
}
