package access

import (
	"context"
	"testing"

	"github.com/tlspu/keel/core/command"
)

func TestWithPrivsepDir(t *testing.T) {
	for stderr, wantErr := range map[string]bool{"Missing privilege separation directory: /run/sshd\r\n": false, "Bad configuration option": true} {
		exists := false

		run := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			if exists = exists || c.Argv[0] == "mkdir"; exists {
				return nil, nil
			}

			return nil, &command.ExitError{Stderr: stderr}
		})

		if _, err := WithPrivsepDir(run).Run(t.Context(), command.Cmd{Argv: []string{"sshd", "-t"}}); (err != nil) != wantErr {
			t.Errorf("%s: got %v", stderr, err)
		}
	}
}
