package restart

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

// A Manager is the init system of the machine: a systemd.Client or an rcd.Client.
type Manager interface {
	systemd.Manager

	ResetFailed(ctx context.Context, unit string) error
	DaemonReload(ctx context.Context) error
	UnitsLoadedAt(ctx context.Context) (string, error)
	SocketService(ctx context.Context, socket string) (string, error)
	HasConditions(ctx context.Context, unit string) (bool, error)
}

// manager returns the client for the machine's init system. The client bypasses cached results, because the state of a
// unit changes on its own.
func (p Pending) manager() Manager {
	uncached := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if cache, ok := p.Run.(*command.Cache); ok {
			cache.Forget()
		}
		return p.Run.Run(ctx, c)
	})

	if p.usesRC() {
		return rcd.Client{Run: uncached, Timeout: unitTimeout}
	}

	return command.Systemd(uncached).WithTimeout(unitTimeout)
}

// usesRC reports whether the machine uses FreeBSD's rc.d. If that cannot be read, it assumes systemd, and the following
// systemctl command reports an error.
func (p Pending) usesRC() bool {
	if p.View == nil {
		return false
	}

	installed, _ := rcd.Installed(p.View)

	return installed
}

// restartsInTwoSteps reports whether an interrupted restart can leave the unit stopped. Sockets and
// rc.d services need separate stop and start commands. For other units a restart is a single job
// that systemd completes.
func (p Pending) restartsInTwoSteps(name string) bool {
	return strings.HasSuffix(name, ".socket") || p.usesRC()
}
