package state

import (
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
)

// maxUnready is how long a replica may fail its readiness probe during the soak period, which is the time after an
// update in which the update can still be rolled back.
const maxUnready = 30 * time.Second

// An Observation records how one version of a jail has behaved, such as since when it has been ready and whether it has
// crashed. A rolling update uses it to decide whether to continue. It is not stored, so a new leader starts observing
// the jail from scratch. Times are on the clock of [State.Now].
type Observation struct {
	Since      time.Duration // when the generation was saved
	ReadySince time.Duration // only valid while the jail is ready
	Ran        bool          // the jail's command has been seen running
	Crash      string        // how the command ended; empty if it has not

	ready    bool
	counting bool  // true if the restarts field is valid
	agent    int64 // identifies the run of the agent that counted the restarts
	restarts int
	crashes  int // the restarts since the service's Rollout last changed

	unreadySince time.Duration // when the readiness probe last began to fail, or 0
}

// observe updates the Observation from a status that the node has reported for the observed version of the jail.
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

// interrupt forgets since when a jail has been ready, and how often it has restarted. It is called
// when the status of the jail's node changes, because the jail may have failed unnoticed while the
// node was unreachable.
func (o *Observation) interrupt() {
	o.ready = false
	o.counting = false
}

// HasExited reports whether a jail's command has ended by itself.
func HasExited(status *jailapi.JailStatus) bool {
	idle := status.Phase == jailapi.BackOff || status.Phase == jailapi.Stopped

	return idle && !status.Progressing && status.LastExit != nil && status.LastError == ""
}

// DescribeExit returns a message that says how a jail's command ended.
func DescribeExit(status *jailapi.JailStatus) string {
	if status.LastExit == nil {
		return "its command was restarted"
	}

	return document.Cut(status.LastExit.String(), maxMessage)
}

// Available reports whether a replica is ready. During an update, a new replica must also have been
// ready for minReadySeconds, as of its node's last heartbeat.
func (s *State) Available(service *Service, replica *Jail) bool {
	if !s.Ready(replica) {
		return false
	}

	// The node has rolled the update back, so the jail that is ready is really the previous version.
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

// LastingFailure returns why a replica does not work. It returns "" if the replica works, or if the failure may be
// transient, such as a single crash after which the command runs again.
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

// noteFailedUpdate stores the reason for which a node has rolled back a jail's new version after a failed test (an
// update trial), if that reason has changed.
func (s *State) noteFailedUpdate(jail *Jail, reported string) {
	reason := document.Cut(reported, maxMessage)
	if reason == jail.FailedUpdate {
		return
	}

	jail.FailedUpdate = reason
	s.journal.Put(JailPrefix+jail.Name(), &jail.JailRecord)
}
