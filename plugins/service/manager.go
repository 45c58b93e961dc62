package service

import (
	"context"
	"errors"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/rcd"
)

// A manager is the init system of a root: systemd, OpenRC or FreeBSD's rc.
type manager interface {
	// observe returns a field for each declared setting. The value is a bool, or a string for a state in between, such
	// as "activating". It can also be a drift.Unknown, or a drift.Skip if the setting does not apply to this root. If
	// Keel cannot change a setting, the field's Note explains why.
	observe(ctx context.Context, req handler.Request, want desired) fields
	// set changes one setting of a unit to its value in want. now holds the observed settings.
	set(ctx context.Context, c handler.Call, want desired, setting string, now fields) error
}

// detectManager returns the init system that is running in the root. If none is running, it returns the installed init
// system.
func detectManager(files *host.View) (manager, error) {
	const (
		systemdRuns = "/run/systemd/system"
		openrcRuns  = "/run/openrc/softlevel"
	)

	signs := []struct {
		path    string
		manager manager
	}{
		{systemdRuns, &systemdManager{running: true}},
		{openrcRuns, openrc{running: true}},
		{"/lib/systemd/systemd", &systemdManager{}},
		{"/sbin/openrc-run", openrc{}},
		{rcd.Library, freebsd{}},
	}
	for _, sign := range signs {
		_, err := files.Stat(sign.path)
		switch {
		case err == nil:
			return sign.manager, nil
		case !host.IsMissing(err):
			return nil, err
		}
	}

	return nil, errors.New("no supported init system found: need systemd, OpenRC or FreeBSD rc")
}

// stopped is the message shown when Keel skips checking whether a service is running, because the
// managed system is not booted.
const stopped = "this root is not booted"
