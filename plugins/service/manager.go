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
	// observe returns a field for each declared setting. The value is a bool, a string for any
	// other state, Unknown, or Skip if the setting does not apply to this root. Note
	// explains why Keel cannot change it.
	observe(ctx context.Context, req handler.Request, want desired) fields
	// set changes one setting of a unit to that in want.
	set(ctx context.Context, c handler.Call, want desired, setting string, now fields) error
}

// detectManager returns the init system that is running in the root, or else the one that is
// installed.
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

// stopped is the reason why running services are not compared.
const stopped = "this root is not booted"
