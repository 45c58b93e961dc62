package restart

import (
	"context"
	"errors"
	"regexp"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
)

// nginxIdle matches /proc/PID/status of a sleeping process with no pending or blocked signals. The master process of
// nginx blocks signals whenever it works, even while it waits for DNS or for a port.
var nginxIdle = regexp.MustCompile(`(?s)\nState:\s+S .*\nShdPnd:\s+0+\nSigBlk:\s+0+\n`)

// An nginxMaster is the master process of nginx. Its reload command only sends a signal, and so succeeds even if nginx
// then rejects the configuration. nginx starts new workers only if it accepts the configuration.
type nginxMaster struct{ master }

// findNginx reports whether a process is an nginx master whose workers Keel can see. Call it before the reload.
func findNginx(files *host.View, pid int) (nginxMaster, bool) {
	m, found := findMaster(files, pid, "nginx: master process")
	return nginxMaster{m}, found
}

// awaitReload returns an error if nginx has finished its reload without starting a worker. An unknown result is no
// error, for example if nginx is still reading a huge configuration.
func (m nginxMaster) awaitReload(ctx context.Context, unit string, v systemd.Verifier) error {
	idle := 0

	for range reloadPolls {
		idle++
		if !nginxIdle.MatchString(m.read("status")) {
			idle = 0
		}

		if !m.hasOnlyOldWorkers() {
			return nil
		}

		if idle == verdictPolls {
			const hint = "look for [emerg] in its error log, usually /var/log/nginx/error.log, or in the journal"
			return &RejectedError{Unit: unit, program: "nginx", hint: hint}
		}

		err := v.Pause(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil {
			return err
		}
	}

	return nil
}
