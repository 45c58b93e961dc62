package kernel

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

func TestReboot(t *testing.T) {
	root := t.TempDir()
	write(t, root, defaultSentinel, "")

	view, err := host.OpenView(root)
	if err := errors.Join(err, os.Symlink("loop", root+"/loop")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = view.Close() })

	run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		return nil, map[string]error{"false": &command.ExitError{Code: 1}, "typo": &command.ExitError{Code: 127}}[string(c.Stdin)]
	})

	for _, tt := range []struct {
		params map[string]string
		want   string
	}{
		{nil, "pending"},
		{map[string]string{"ifExists": "/run/other"}, "none"},
		{map[string]string{"ifExists": "/loop/file"}, "unknown"},
		{map[string]string{"unless": "true"}, "none"},
		{map[string]string{"unless": "false"}, "pending"},
		{map[string]string{"unless": "typo"}, "unknown"},
	} {
		request := handler.Request{Params: tt.params, Files: view, Query: run}

		_, observed, err := Reboot{}.Observe(t.Context(), request)
		if pending, known := observed[0].Value.(bool); err != nil || known == (tt.want == "unknown") || pending != (tt.want == "pending") {
			t.Errorf("%v: observed %v, %v", tt.params, observed, err)
		}

		changed, err := Reboot{}.Ensure(t.Context(), handler.Call{Request: request})
		if changed || errors.As(err, new(*handler.RebootRequiredError)) != (tt.want == "pending") {
			t.Errorf("%v: got %t, %v", tt.params, changed, err)
		}
	}
}
