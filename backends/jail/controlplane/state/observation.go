package state

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// observationLag is how long an agent may take to notice that a command has exited.
const observationLag = 5 * time.Second

// An Observation records how one version of a jail has behaved, such as since when it is ready and whether it has
// crashed. A rolling update decides by it whether to go on. It is not stored, so a new leader watches the jail again
// from the start. Times are on the clock of [State.Now].
type Observation struct {
	Since      time.Duration // when the generation was saved
	ReadySince time.Duration // only valid while the jail is ready
	Ran        bool          // its command has been seen running
	Crash      string        // how its command has ended, if it has
	ProbeLag   time.Duration // how long its probes take to fail, as its agent said while it was ready

	ready    bool
	counting bool  // restarts is valid
	agent    int64 // identifies the run of the agent that counts them
	restarts int
}

// observe takes in a report about this generation.
func (o *Observation) observe(status *jailapi.JailStatus, now time.Duration) {
	if status.Progressing {
		o.ready = false
		return
	}

	agent := status.ObservedSince.Unix()
	restarted := o.counting && agent == o.agent && status.Restarts > o.restarts
	exited := o.Ran && HasExited(status)

	if restarted || exited {
		o.ready = false
		o.Crash = DescribeExit(status)
	}

	if status.Ready && !o.ready {
		o.ReadySince = now
	}

	if status.Ready {
		o.ProbeLag = seconds(min(status.ProbeLagSeconds, apijail.MaxProbeLagSeconds))
	}

	o.ready = status.Ready
	o.Ran = o.Ran || status.Running
	o.counting = o.Ran
	o.agent = agent
	o.restarts = status.Restarts
}

// interrupt forgets what an unreachable node can no longer vouch for.
func (o *Observation) interrupt() {
	o.ready = false
	o.counting = false
}

// HasExited reports whether a jail's command has ended by itself.
func HasExited(status *jailapi.JailStatus) bool {
	idle := status.Phase == jailapi.BackOff || status.Phase == jailapi.Stopped

	return idle && !status.Progressing && status.LastExit != nil && status.LastError == ""
}

// DescribeExit says how a jail's command has ended.
func DescribeExit(status *jailapi.JailStatus) string {
	if status.LastExit == nil {
		return "its command was restarted"
	}

	return document.Cut(status.LastExit.String(), maxMessage)
}

// MinReadyTime returns how long a replica, which may be nil, must be reported as ready. It is longer than
// minReadySeconds, unless minReadySeconds is 0, because probes and reports take time to show a failure.
func (s *Service) MinReadyTime(replica *Jail) time.Duration {
	minReady := s.Document.Spec.MinReady()
	if minReady == 0 {
		return 0
	}

	// This is the estimate until a replica has been ready.
	template := &s.Document.Spec.Template
	probeLag := seconds(max(template.ReadinessProbe.LagSeconds(0), template.LivenessProbe.LagSeconds(0)))

	// Only the agent knows the image's HEALTHCHECK, and what its kernel does at a CPU limit.
	if replica != nil && replica.Template == s.Template {
		probeLag = max(probeLag, replica.Observed.ProbeLag)
	}

	reportLag := min(minReady, observationLag)

	return minReady + max(reportLag, probeLag)
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// Available reports whether a replica is ready and, during an update, has been for long enough. Only
// time that a heartbeat has confirmed counts.
func (s *State) Available(service *Service, replica *Jail) bool {
	if !s.Ready(replica) {
		return false
	}

	// The previous version serves, under the name of the new one.
	if replica.Template == service.Template && replica.FailedUpdate != "" {
		return false
	}

	if service.Rollout.State == clusterapi.Complete || replica.Template != service.Template {
		return true
	}

	return s.Nodes[replica.Node].Heard-replica.Observed.ReadySince >= service.MinReadyTime(replica)
}

// noteFailedUpdate stores what a node reports about the trial of this generation of a jail.
func (s *State) noteFailedUpdate(jail *Jail, reported string) {
	reason := document.Cut(reported, maxMessage)
	if reason == jail.FailedUpdate {
		return
	}

	jail.FailedUpdate = reason
	s.journal.Put(JailPrefix+jail.Name(), &jail.JailRecord)
}
