package client

import (
	"cmp"
	"context"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/overview"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/ui"
)

type uiSettings struct {
	Settings
	ui.Options
}

// UICommand returns keel ui for a jail cluster or a single host.
func UICommand() plugin.Command {
	defaults := func() any { return &uiSettings{Settings: settings()} }

	return ui.Command(defaults, serveUI)
}

func serveUI(ctx context.Context, env plugin.Env, settings any) error {
	s := settings.(*uiSettings)
	server := overview.Server{Get: s.get, IsCluster: s.Context != ""}

	if server.IsCluster {
		server.Flags = []string{"--context-file", s.Context}
	} else if s.Socket != jailapi.Socket {
		server.Flags = []string{"--socket", s.Socket}
	}

	return ui.Serve(ctx, env, s.Options, ui.Site{
		Title:  cmp.Or(s.Context, s.Socket),
		Kinds:  overview.Kinds(),
		Source: func(ctx context.Context) (ui.Fleet, error) { return overview.Read(ctx, server, env.Now()) },
	})
}

func (s *uiSettings) get(ctx context.Context, pattern, name string, into any) error {
	got, err := s.call(ctx, pattern, name, nil)
	if err != nil {
		return err
	}

	return got.decode(into)
}
