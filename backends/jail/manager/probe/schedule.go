package probe

import (
	"cmp"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Schedule decides when a probe runs, and which of its results count. Times are measured from the start of the
// command. It is not safe for concurrent use.
//
// Docker's schedule is that of daemon/health.go in Moby. Checks that were written for it rely on their delay: a
// database answers them already while it is being initialized.
type Schedule struct {
	probe *apijail.Probe

	healthy  bool
	decided  bool // a result has counted
	failures int
}

// NewSchedule returns the schedule for a command that is assumed to be healthy, or not.
func NewSchedule(probe *apijail.Probe, healthy bool) *Schedule {
	return &Schedule{probe: probe, healthy: healthy}
}

// First returns the time of the first check.
func (s *Schedule) First() time.Duration {
	delay := seconds(s.probe.InitialDelaySeconds)
	if s.probe.FollowsDocker() {
		return max(delay, s.Pause(0))
	}

	return delay
}

// Pause returns how long to wait after a check that has ended at the given time.
func (s *Schedule) Pause(ended time.Duration) time.Duration {
	switch {
	case s.isStarting(ended):
		return seconds(cmp.Or(s.probe.StartIntervalSeconds, apijail.DefaultStartIntervalSeconds))
	case s.healthy || s.probe.FollowsDocker():
		return seconds(cmp.Or(s.probe.PeriodSeconds, apijail.DefaultProbePeriodSeconds))
	default:
		return time.Second // to notice a recovery early
	}
}

// Record takes the result of a check, and reports whether that is now the state of the command.
func (s *Schedule) Record(began time.Duration, succeeded bool) bool {
	switch {
	case succeeded:
		s.failures = 0
	case s.isStarting(began):
		return false
	default:
		s.failures++
	}

	threshold := cmp.Or(s.probe.FailureThreshold, apijail.DefaultProbeFailureThreshold)
	getsRetries := s.healthy || s.probe.FollowsDocker()

	if !succeeded && getsRetries && s.failures < threshold {
		return false
	}

	s.healthy = succeeded
	s.decided = true

	return true
}

func (s *Schedule) isStarting(at time.Duration) bool {
	return !s.decided && max(at, 0) < seconds(s.probe.StartPeriodSeconds)
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }
