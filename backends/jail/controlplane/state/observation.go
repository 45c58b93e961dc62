package state

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
)

// maxUnready is how long a replica may fail its readiness probe in the soak period.
const maxUnready = 30 * time.Second

// An Observation records how one version of a jail has behaved, such as since when it is ready and whether it has
// crashed. A rolling update decides by it whether to go on. It is not stored, so a new leader watches the jail again
// from the start. Times are on the clock of [State.Now].
type Observation struct {
	Since      time.Duration // when the generation was saved
	ReadySince time.Duration // only valid while the jail is ready
	Ran        bool          // its command has been seen running
	Crash      string        // how its command has ended, if it has

	ready    bool
	counting bool  // restarts is valid
	agent    int64 // identifies the run of the agent that counts them
	restarts int
	crashes  int // the restarts since the last change of the rollout

	unreadySince time.Duration // when its probe last began to fail, or 0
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
		o.unreadySince = 0
		o.Crash = DescribeExit(status)
	}

	if status.Ready && !o.ready {
		o.ReadySince = now
	}

	if !status.Ready && o.ready {
		o.unreadySince = now
	}

	if restarted {
		o.crashes += status.Restarts - o.restarts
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

	node := s.Nodes[replica.Node]
	readyFor := node.Heard - replica.Observed.ReadySince

	return readyFor >= service.Document.Spec.MinReady() && !node.Report.Jails[replica.Name()].Status.Monitoring
}

// LastingFailure returns why a replica does not work, unless that may be an accident, such as a single crash.
func (s *State) LastingFailure(replica *Jail) string {
	node := s.Nodes[replica.Node]
	if node == nil || !node.Alive() || node.Report.Jails[replica.Name()].Generation != replica.Generation {
		return ""
	}

	o := &replica.Observed
	status := node.Report.Jails[replica.Name()].Status
	failsProbe := status.Running && !status.Ready && !status.Stale && !status.Progressing && !status.Blocked

	switch {
	case o.crashes > 1, o.crashes > 0 && HasExited(&status):
		return o.Crash
	case status.Unhealthy, failsProbe && o.unreadySince != 0 && s.Now-o.unreadySince >= maxUnready:
		return document.Cut(status.Message, maxMessage)
	default:
		return ""
	}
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
