package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/nodetest"
)

// A validatingHandler is a handler that calls back for each validation.
type validatingHandler struct {
	nodetest.Setting
	validated func()
}

func (validatingHandler) Name() string { return "validating" }

func (h validatingHandler) Validate(map[string]string) error {
	h.validated()
	return nil
}

// A signal interrupts reading, within a file and between files, without changing or
// deleting anything.
func TestAgent_signalInterruptsReading(t *testing.T) {
	docs := func(names ...string) (text string) {
		for _, name := range names {
			text += strings.Replace(nodetest.Doc(name, "x"), "type: setting", "type: validating", 1)
		}
		return text
	}
	tests := []struct {
		name  string
		files []string
	}{
		{"many documents in a file", []string{docs("a", "b", "c", "d")}},
		{"many files", []string{docs("a"), docs("b"), docs("c"), docs("d")}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newDirFixture(t)
			ctx, signal := context.WithCancel(t.Context())
			validated, end := 0, 0
			f.Env.Handlers.Register("validating", validatingHandler{f.Handler, func() {
				if validated++; validated == end {
					signal()
				}
			}})
			write := func() {
				for i, text := range tt.files {
					f.write(t, fmt.Sprint(i, ".yaml"), text)
				}
			}
			write()
			f.pass(t)
			all := validated
			if len(f.agent.scheduler.states) != 4 {
				t.Fatalf("%d entries", len(f.agent.scheduler.states))
			}

			for i := range tt.files {
				tt.files[i] = strings.ReplaceAll(tt.files[i], "value: x", "value: other")
			}
			write()
			observed := f.observations()
			validated, end = 0, 1
			if err := f.agent.refresh(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("refresh exited with %v", err)
			}
			f.loop.Pass(ctx)
			if validated >= all/2 || f.observations() != 0 || observed == 0 {
				t.Errorf("after the signal it validated %d of %d times and observed %d times", validated, all, f.observations())
			}
			if n := len(f.agent.scheduler.states); n != 4 {
				t.Errorf("%d entries, want all that were there", n)
			}
			if log := f.log.String(); strings.Contains(log, "deleted") || strings.Contains(log, "cannot read") {
				t.Errorf("log:\n%s", log)
			}
		})
	}
}
