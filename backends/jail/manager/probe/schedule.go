package probe

import (
	"cmp"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Schedule decides when a probe runs, and which results change the health of the jail's command. Times are measured
// from the start of the command. A Schedule is not safe for concurrent use.
//
// A probe can ask for Docker's schedule, which is defined in daemon/health.go in Moby. Health checks that were written
// for Docker rely on its delay before the first check. For example, a database already passes such a check while it is
// still being initialized.
type Schedule struct {
	probe *apijail.Probe

	healthy  bool
	decided  bool // Record has accepted a result, which ends the start period
	failures int
}

// NewSchedule returns the schedule for a probe. The healthy argument is the state to assume until a result decides
// otherwise.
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

// Pause returns how long to wait before the next check, given the time at which the last check ended.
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

// Record notes the result of a check that began at the given time, and reports whether the caller should adopt that
// result as the command's health. A success is always adopted. A failure is ignored during the start period. If the
// command was healthy or the probe follows Docker, a failure is also ignored until the failure threshold is reached.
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
