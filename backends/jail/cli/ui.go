package cli

import (
	"cmp"
	"context"
	"os"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli/overview"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/ui"
)

type uiSettings struct {
	Client
	ui.Options
}

// OverviewCommands returns keel ui and keel status for a jail cluster or a single host.
func OverviewCommands() []plugin.Command {
	defaults := func() any { return &uiSettings{Client: defaultClient(), Options: ui.Options{Output: "text"}} }

	return ui.Backend{Settings: defaults, IsInUse: managesJails, Open: openOverview}.Commands()
}

// managesJails reports whether keel status and keel ui should show jails by default. It looks for the agent's state
// directory as well as its socket, so that an agent that is down is reported as down.
func managesJails() bool {
	if environmentNamesAServer() {
		return true
	}

	exists := func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}

	return (exists(jailapi.Socket) || exists("/var/db/keel")) && os.Getenv("KUBECONFIG") == ""
}

func openOverview(ctx context.Context, env plugin.Env, settings any, show ui.Show) error {
	s := settings.(*uiSettings)
	server := overview.Server{Get: s.get, IsCluster: s.Context != "", Flags: s.remedyFlags()}

	return show(ctx, env, s.Options, ui.Site{
		Title:  cmp.Or(s.Context, s.Socket),
		Kinds:  overview.Kinds(),
		Source: func(ctx context.Context) (ui.Fleet, error) { return overview.Read(ctx, server, env.Now()) },
	})
}

// remedyFlags returns the flags that a suggested command needs in order to reach the same server, when it is run in
// this environment.
func (s *uiSettings) remedyFlags() []string {
	switch {
	case s.Context != "":
		return []string{"--context-file", s.Context}
	case s.Socket != jailapi.Socket, environmentNamesAServer():
		return []string{"--socket", s.Socket}
	default:
		return nil
	}
}

func environmentNamesAServer() bool {
	return os.Getenv("KEEL_CONTEXT") != "" || os.Getenv("KEEL_SOCKET") != ""
}

func (s *uiSettings) get(ctx context.Context, pattern, name string, into any) error {
	got, err := s.call(ctx, pattern, name, nil)
	if err != nil {
		return err
	}

	return got.decode(into)
}
