package cluster

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

const (
	// longProof is far longer than the 15 seconds for which an update may make no progress.
	longProof = 60

	// restarting is the age of a process that is not ready for the next seconds, without having exited.
	restarting = -2
)

func (s *simulation) deployWithLongProof(replicas int, image string) {
	s.deploy("web", replicas, image, func(spec *apijail.ServiceSpec) { spec.MinReadySeconds = new(longProof) })
}

func (s *simulation) webFailure() string { return must.Get(s.Services().Get("web")).Failure }

func (s *simulation) webHasFailed() bool { return s.webFailure() != "" }

func TestProof_beginsAgainAfterAnInterruption(t *testing.T) {
	for at := 10; at < longProof; at += 5 {
		s := serving(t, 1)
		s.deployWithLongProof(1, "v2")
		s.run(at)

		s.hostOf("web-1").machine.processes["web-1"].age = restarting
		s.serveUntil(t, s.webHasConverged)

		if s.webHasFailed() {
			t.Errorf("interrupted after %d s: %s", at, s.webFailure())
		}
	}
}

func TestProof_endsForAVersionThatIsNeverReady(t *testing.T) {
	s := serving(t, 1)

	s.deployWithLongProof(1, neverReady)
	s.run(longProof + 30)

	contains(t, s.webFailure(), "was rolled back")
}

func TestProof_endsAlthoughFlappingReplicasTakeTurns(t *testing.T) {
	const period = longProof / 2

	s := serving(t, 1)
	s.deployWithLongProof(3, "flaps")

	offsets := map[string]int{"web-1": 0, "web-2": period / 2}

	for second := range 5 * longProof {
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
