package transaction

import (
	"context"
	"errors"
	"path"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

// runsRC reports whether a root is that of a running FreeBSD.
func runsRC(env plugin.Env, files *host.View) bool {
	installed, _ := rcd.Installed(files) // if that is unreadable, no script can run

	return installed && path.Clean(env.Root) == "/"
}

// RunsServices reports whether systemd or rc.d has started the services of a root.
func RunsServices(env plugin.Env, files *host.View) bool { return Booted(files) || runsRC(env, files) }

// noteRunning fills history.Document.Running, before the first step of a change.
func (t *Transaction) noteRunning(ctx context.Context, c *change) {
	if c.touched || len(c.Units.All()) == 0 || !runsRC(t.env, &t.tree.View) {
		return
	}

	c.Running = nil

	for _, unit := range c.Units.All() {
		// The restart reports an error.
		if state, _ := (rcd.Client{Run: t.env.Run}).State(ctx, unit); state.Active() {
			c.Running = append(c.Running, systemd.FullName(unit))
		}
	}
}

// readRCServer returns the state of FreeBSD's sshd.
func readRCServer(ctx context.Context, run command.Runner) (s servers) {
	const unit = "sshd.service"

	// A script that fails, as for a broken rc.conf, would start nothing at the next boot either.
	_, err := run.Run(ctx, command.Cmd{Argv: []string{"service", "sshd", "enabled"}, Query: true})
	s.known = err == nil || errors.As(err, new(*command.ExitError))

	if err == nil {
		s.enabled = []string{unit}
	}

	if state, err := (rcd.Client{Run: run}).State(ctx, unit); err != nil || state.Active() {
		s.active = []string{unit}
	}

	return s
}
