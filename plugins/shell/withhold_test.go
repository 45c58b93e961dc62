package shell

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func TestFailures_quoteNoOutputThatIsWithheld(t *testing.T) {
	failing := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		return []byte("hunter2"), &command.ExitError{Cmd: c, Code: 127, Stderr: "sh: 1: hunter2: not found"}
	})
	ensure := func(h handler.Handler) func(context.Context, handler.Call) error {
		return func(ctx context.Context, c handler.Call) error {
			_, err := h.Ensure(ctx, c)
			return err
		}
	}

	for _, tt := range []struct {
		name   string
		do     func(context.Context, handler.Call) error
		params params
	}{
		{"command", ensure(New()), params{"command": "a", "creates": "/out"}},
		{"unless", ensure(New()), params{"command": "a", "unless": "b"}},
		{"assert", ensure(Assert{}), params{"command": "a"}},
		{"undo", New().Undo, params{"command": "a", "onChange": "b", "undo": "c"}},
	} {
		for _, secrecy := range []string{"public", "sensitive", "withheld"} {
			c := contract.Call(t, t.TempDir(), failing, tt.params)
			c.Triggered = tt.params["onChange"] != ""
			c.Sensitive = secrecy == "sensitive"
			c.WithholdOutput = secrecy == "withheld"

			if err := tt.do(t.Context(), c); err == nil || strings.Contains(err.Error(), "hunter2") != (secrecy == "public") {
				t.Errorf("%s, %s: got %v", tt.name, secrecy, err)
			}
		}
	}
}

func TestAssert_withholdsASensitiveExpectation(t *testing.T) {
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return []byte("hunter2"), nil })

	for _, expected := range []string{"hunter1", "hunter2"} {
		for _, sensitive := range []bool{false, true} {
			c := contract.Call(t, t.TempDir(), run, params{"command": "a", "equals": expected})
			c.Sensitive = sensitive

			if got := fmt.Sprint(Assert{}.Observe(t.Context(), c.Request)); strings.Contains(got, "hunter") == sensitive {
				t.Errorf("sensitive: %t; got %s", sensitive, got)
			}
		}
	}
}
