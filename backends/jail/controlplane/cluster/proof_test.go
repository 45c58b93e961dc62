package cluster

import (
	"testing"
)

const (
	// slowProbeLag is far longer than the 15 seconds for which deploy lets an update make no progress.
	slowProbeLag = 60

	// restarting is the age of a process that is not ready for the next seconds, without having exited.
	restarting = -2
)

// servingWithSlowProbes is like serving, but only the agents know how slow the probes are.
func servingWithSlowProbes(t *testing.T) *simulation {
	t.Helper()

	s := serving(t, 1)
	for _, h := range s.hosts {
		h.machine.hiddenLag = slowProbeLag
	}

	return s
}

func (s *simulation) webFailure() string { return must(s.Services().Get("web")).Failure }

func (s *simulation) webHasFailed() bool { return s.webFailure() != "" }

func TestProof_outlastsAProbeThatOnlyTheAgentKnows(t *testing.T) {
	s := servingWithSlowProbes(t)

	s.deploy("web", 1, failsLater)
	s.serveUntil(t, s.webHasConverged)

	contains(t, s.webFailure(), "was rolled back")
}

func TestProof_beginsAgainAfterAnInterruption(t *testing.T) {
	for at := 10; at < slowProbeLag; at += 5 {
		s := servingWithSlowProbes(t)
		s.deploy("web", 1, "v2")
		s.run(at)

		s.hostOf("web-1").machine.processes["web-1"].age = restarting
		s.serveUntil(t, s.webHasConverged)

		if s.webHasFailed() {
			t.Errorf("interrupted after %d s: %s", at, s.webFailure())
		}
	}
}

func TestProof_delaysNoRollbackOfAVersionThatIsNeverReady(t *testing.T) {
	s := servingWithSlowProbes(t)

	s.deploy("web", 1, neverReady)
	s.run(slowProbeLag / 2)

	contains(t, s.webFailure(), "was rolled back")
}

func TestProof_endsAlthoughFlappingReplicasTakeTurns(t *testing.T) {
	const period = slowProbeLag / 2

	s := servingWithSlowProbes(t)
	s.deploy("web", 3, "flaps")

	offsets := map[string]int{"web-1": 0, "web-2": period / 2}

	for second := range 5 * slowProbeLag {
		for _, h := range s.hosts {
			for name, p := range h.machine.processes {
				if p.image == "flaps" && second%period == offsets[name] {
					p.age = restarting
				}
			}
		}

		s.run(1)
	}

	contains(t, s.webFailure(), "was rolled back")
}
