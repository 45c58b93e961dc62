package service

import (
	"context"
	"errors"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// A manager is the init system of a root: systemd, OpenRC or FreeBSD's rc.
type manager interface {
	// look returns a leaf for each setting in w. Its value is a bool, a text for any
	// other state, Unknown, or a Skip if this root can never have an answer. Its Note
	// says why Keel cannot change it.
	look(ctx context.Context, l handler.Request, w want) leaves
	// set changes one setting of a unit to that in w.
	set(ctx context.Context, c handler.Call, w want, setting string, now leaves) error
}

// find returns the init system that is running in the root, or else the one that is
// installed.
func find(files *host.View) (manager, error) {
	const systemdRuns, openrcRuns = "/run/systemd/system", "/run/openrc/softlevel"
	for _, known := range []struct {
		path    string
		manager manager
	}{
		{systemdRuns, &systemd{running: true}},
		{openrcRuns, openrc{running: true}},
		{"/lib/systemd/systemd", &systemd{}},
		{"/sbin/openrc-run", openrc{}},
		{"/etc/rc.subr", freebsd{}},
	} {
		switch _, err := files.Stat(known.path); {
		case err == nil:
			return known.manager, nil
		case !host.IsMissing(err):
			return nil, err
		}
	}
	return nil, errors.New("this root has neither systemd, nor OpenRC, nor FreeBSD's rc: a service needs one of them")
}

// stopped is the reason why running services are not compared.
const stopped = "this root does not run: its services start when it boots"
