package manager

import (
	"cmp"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

// history is the observed history of a jail's command.
type history struct {
	driver.Running
	listErr      error         // why the jail could not be listed
	lastExit     *jailapi.Exit // nil: none since the Manager was made
	exitedRun    time.Time     // the start of the command that had lastExit
	observed     time.Time     // when the listing began
	restarts     int
	blocked      string // see driver.Net.Blocked
	portsBlocked bool
	isolation    string // a warning

	// These concern a Rollout.
	promoted           time.Time // when this version replaced its predecessor, or zero
	excusedRun         time.Time // the start of a command whose exit does not count
	restartsWhenPassed int
}

// observe records the state of a jail at now.
func (h *history) observe(j driver.Running, now time.Time, output func() string) {
	switch {
	case !exited(j):
	case h.lastExit == nil || !h.exitedRun.Equal(j.Started):
		h.lastExit = &jailapi.Exit{Code: j.Exit}
		h.exitedRun = j.Started

		if j.Exit == nil || *j.Exit != 0 {
			h.lastExit.Output = output()
			if j.OOMKills > 0 {
				h.lastExit.Reason = jailapi.OOMKilled
			}
		}

		if h.Started.Equal(j.Started) && h.Alive {
			h.lastExit.At = &now // otherwise the time of the exit is unknown
		}
	case h.lastExit.Code == nil && j.Exit != nil: // it became known
		exit := *h.lastExit
		h.lastExit = &exit
		exit.Code = j.Exit
	}

	h.Running = j
	h.observed = now
}

// restarted records a restart by the agent. Unless a liveness probe caused it, the previous
// command's exit is no longer of interest.
func (h *history) restarted(unhealthy string) {
	exit := *cmp.Or(h.lastExit, &jailapi.Exit{})
	h.lastExit = nil
	if unhealthy != "" {
		h.restarts++
		h.lastExit = &exit
		exit.Reason = unhealthy
	}
}

// exited reports whether a jail had a command that has exited.
func exited(j driver.Running) bool { return !j.Alive && !j.Started.IsZero() }
