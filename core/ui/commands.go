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

Without --backend, the flags decide which fleet is meant. Next come KEEL_CONTEXT
or KEEL_SOCKET, then KUBECONFIG, a jail agent on this host, and ~/.kube/config.`

// Commands returns keel ui and keel status.
func (b Backend) Commands() []plugin.Command {
	ui := plugin.Command{
		Name:           "ui",
		DefaultBackend: "kubernetes",
		Summary:        "watch a fleet in the browser",
		Long: `Serve a live, read-only overview of a fleet on 127.0.0.1, and print its URL. It
lists the problems with a command for each, and every object has its own page.
The URL contains a token that is valid until the command exits.` + backendHelp,
		Example: "  keel ui\n  keel ui --context production --port 8000\n  keel ui --context-file operator.json",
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
For one server, they are failed changes, pending confirmations, restarts and
reboots, and the failures of an agent that reads a directory.

The exit code is 0 without a problem, 13 if all only wait for something, and 14
for a warning or a failure. Any other means that the state is unknown.` + backendHelp + `
Without any of these, it is this server.`,
		Example: "  keel status\n  keel status --context production -o json\n  keel status --context-file operator.json",
	}
}

func (b Backend) complete(c plugin.Command, show Show) plugin.Command {
	c.Settings = b.Settings
	c.IsInUse = b.IsInUse
	c.Run = func(ctx context.Context, env plugin.Env, settings any) error { return b.Open(ctx, env, settings, show) }

	return c
}
