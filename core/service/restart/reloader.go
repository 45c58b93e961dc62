package restart

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
)

const (
	// reloadPolls limits the wait for a service's verdict on its new configuration to about 30 seconds.
	reloadPolls = 120
	// verdictPolls is how many times in a row a service must be idle before its verdict counts. A service that has not
	// handled the signal yet looks idle too.
	verdictPolls = 5
)

// A Reloader reloads one running service, and finds out whether the service has accepted its configuration. The exit
// code of systemctl is not enough, because many reload commands only send a signal.
type Reloader struct {
	manager  Manager
	verifier systemd.Verifier

	nginx         nginxMaster
	isNginx       bool
	haproxy       haproxyMaster
	isHAProxy     bool
	reportsStatus bool
}

// NewReloader returns the Reloader for a service with the state s. files may be nil.
func NewReloader(manager Manager, verifier systemd.Verifier, files *host.View, s systemd.State) Reloader {
	r := Reloader{manager: manager, verifier: verifier, reportsStatus: s.StatusText != ""}
	r.nginx, r.isNginx = findNginx(files, s.MainPID)
	r.haproxy, r.isHAProxy = findHAProxy(files, s.MainPID)

	return r
}

// A RejectedError says that a service has refused its files in a reload. It still runs, but its next start would fail.
type RejectedError struct {
	Unit string

	program string
	hint    string
}

func (e *RejectedError) Error() string {
	return e.program + " rejected the new configuration, and still runs with the previous one: " + e.hint
}

// hidesRejection reports whether systemctl may succeed although the service rejects its configuration.
func (r Reloader) hidesRejection() bool { return r.isNginx || r.isHAProxy || r.reportsStatus }

// Reload reloads the unit. If systemctl fails, the error wraps a *command.ExitError.
func (r Reloader) Reload(ctx context.Context, unit string) error {
	err := r.verifier.Do(ctx, r.manager, "reload", unit)

	switch {
	case errors.As(err, new(*command.ExitError)):
		return r.verifier.ExplainReload(ctx, r.manager, unit, err)
	case err != nil:
		return err
	case r.isNginx:
		return r.nginx.awaitReload(ctx, unit, r.verifier)
	case r.isHAProxy, r.reportsStatus:
		return r.awaitStatus(ctx, unit)
	default:
		return nil
	}
}

// awaitStatus waits for the end of a reload, and returns an error if the service then reports that the reload has
// failed, as HAProxy does. An unknown result is no error.
func (r Reloader) awaitStatus(ctx context.Context, unit string) error {
	idle := 0

	for range reloadPolls {
		s, err := r.manager.State(ctx, unit)
		if err != nil {
			return err
		}

		hasFailed := strings.Contains(strings.ToLower(s.StatusText), "reload failed") || (r.isHAProxy && r.haproxy.hasFailedSince())

		// HAProxy retries a port that is in use for seconds.
		idle++
		if s.ActiveState == "reloading" || (!hasFailed && r.haproxy.hasOnlyOldWorkers()) {
			idle = 0
		}

		if idle == verdictPolls && hasFailed {
			return &RejectedError{Unit: unit, program: "the service", hint: "see journalctl -u " + unit}
		}

		if idle == verdictPolls {
			return nil
		}

		if err := r.verifier.Pause(ctx); err != nil {
			return err
		}
	}

	return nil
}
