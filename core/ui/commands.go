package ui

import (
	"context"

	"github.com/tlspu/keel/core/plugin"
)

// A Show is a function that presents a Site, as web pages for keel ui or as text for keel status. It returns once it
// no longer needs the site's Source.
type Show func(ctx context.Context, env plugin.Env, o Options, site Site) error

// A Backend connects keel ui and keel status to one kind of fleet, such as a Kubernetes cluster or a jail cluster.
type Backend struct {
	// Settings and IsInUse have the same meaning as in plugin.Command. The settings embed Options.
	Settings func() any
	IsInUse  func() bool

	// Open connects to the fleet that the settings name, and calls show with its Site.
	Open func(ctx context.Context, env plugin.Env, settings any, show Show) error
}

const backendHelp = `

Without --backend, Keel selects the backend from the other flags that you pass.
If they do not decide, it tries these in order: KEEL_CONTEXT or KEEL_SOCKET,
KUBECONFIG, a jail agent on this host, and ~/.kube/config.`

// Commands returns keel ui and keel status.
func (b Backend) Commands() []plugin.Command {
	ui := plugin.Command{
		Name:           "ui",
		DefaultBackend: "kubernetes",
		Summary:        "watch a fleet in the browser",
		Long: `Serve a live, read-only overview of a cluster or a jail host on 127.0.0.1, and
print its URL. The overview lists each problem with a suggested command, and has
a page for every object.

The URL contains a token that is valid until the command exits.` + backendHelp,
		Example: `  # With a kubeconfig, KEEL_CONTEXT or a local jail agent, serve the overview
  keel ui

  # With a kubeconfig context named production, serve the overview on port 8000
  keel ui --context production --port 8000

  # With the context file operator.json, serve the overview of a jail cluster
  keel ui --context-file operator.json`,
	}

	return []plugin.Command{b.complete(ui, Serve), b.complete(StatusCommand(), printStatus)}
}

// StatusCommand returns the description of keel status. The caller must set its Settings and Run.
func StatusCommand() plugin.Command {
	return plugin.Command{
		Name:           "status",
		DefaultBackend: "host",
		Summary:        "list the problems of a server or a cluster, with a command for each",
		Long: `Print each problem with its cause, and a command that corrects it or finds out
more. For a cluster or a jail host, these are the problems that keel ui shows.
For a single server, they are failed changes, pending confirmations, pending
restarts and reboots, and the failures of a node agent with --source=dir. On a
jail host, the command prints both kinds.

The exit code is 0 if there are no problems, 13 if every problem is only
pending, and 14 if there is a warning or a failure. Any other exit code means
that Keel could not determine the state.` + backendHelp + `
If Keel finds none of these, it reports on this server.`,
		Example: `  # List the problems of this server, or of the cluster that Keel detects
  keel status

  # With a kubeconfig context named production, list the problems as JSON
  keel status --context production -o json

  # With the context file operator.json, list the problems of a jail cluster
  keel status --context-file operator.json`,
	}
}

func (b Backend) complete(c plugin.Command, show Show) plugin.Command {
	c.Settings = b.Settings
	c.IsInUse = b.IsInUse
	c.Run = func(ctx context.Context, env plugin.Env, settings any) error { return b.Open(ctx, env, settings, show) }

	return c
}
