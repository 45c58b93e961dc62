package dns

import (
	"context"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/dns01"
)

// execProvider changes records by running an external program. It passes the same arguments as lego's exec provider.
type execProvider dns01.Settings

func newExec(_ context.Context, s dns01.Settings) (dns01.Provider, error) {
	return execProvider(s), s.Require("EXEC_PATH")
}

func (p execProvider) Add(ctx context.Context, r dns01.Record) error {
	return p.run(ctx, "present", r)
}

func (p execProvider) Remove(ctx context.Context, r dns01.Record) error {
	return p.run(ctx, "cleanup", r)
}

func (p execProvider) run(ctx context.Context, verb string, r dns01.Record) error {
	cmd := command.Cmd{Argv: []string{p["EXEC_PATH"], verb, r.Name, r.Value}, Env: []string{"EXEC_ZONE=" + r.Zone}}
	for name, value := range p {
		cmd.Env = append(cmd.Env, name+"="+value)
	}

	_, err := command.Exec{}.Run(ctx, cmd)
	return err
}
