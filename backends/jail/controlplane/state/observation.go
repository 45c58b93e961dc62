package state

import (
	"cmp"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// observationLag is how long an agent may take to notice that a command has exited.
const observationLag = 5 * time.Second

// An Observation is how one generation of a jail has behaved. A new leader starts it anew, so it only ever
// asks for more proof. Times are on the clock of [State.Now].
type Observation struct {
	Since      time.Duration // when the generation was saved
	ReadySince time.Duration // only valid while the jail is ready
	Ran        bool          // its command has been seen running
	Crash      string        // how its command has ended, if it has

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

	o.ready = status.Ready
	o.Ran = o.Ran || status.Running
	o.counting = o.Ran
	o.agent = agent
	o.restarts = status.Restarts
}

// interrupt forgets what a silent node can no longer vouch for.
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

// ProofTime returns how long a replica must be reported as ready on a node, which may be nil. It is longer
// than minReadySeconds, unless that is 0, because probes and reports take time to show a failure.
func (s *Service) ProofTime(node *Node) time.Duration {
	minReady := s.Document.Spec.MinReady()
	if minReady == 0 {
		return 0
	}

	template := &s.Document.Spec.Template
	reportLag := min(minReady, observationLag)

	grace := 0
	if template.Resources.CPU != "" && node.runsFreeBSD() {
		grace = apijail.FreeBSDProbeGraceSeconds
	}

	return minReady + max(reportLag, probeLag(template.ReadinessProbe, grace), probeLag(template.LivenessProbe, grace))
}

func (n *Node) runsFreeBSD() bool {
	return n != nil && n.Report != nil && strings.HasPrefix(n.Report.Platform, "freebsd/")
}

// probeLag returns how long a probe, which may be nil, can take to reach its failure threshold.
func probeLag(probe *apijail.Probe, graceSeconds int) time.Duration {
	if probe == nil {
		return 0
	}

	period := cmp.Or(probe.PeriodSeconds, apijail.DefaultProbePeriodSeconds)
	timeout := cmp.Or(probe.TimeoutSeconds, apijail.DefaultProbeTimeoutSeconds) + graceSeconds
	threshold := cmp.Or(probe.FailureThreshold, apijail.DefaultProbeFailureThreshold)

	// The product of the largest valid values would overflow a Duration.
	const maxSeconds = 24 * 60 * 60

	return time.Duration(min(threshold*(period+timeout), maxSeconds)) * time.Second
}

// Proven reports whether a replica is ready and, during an update, has been for long enough. Only
// time that a heartbeat has confirmed counts.
func (s *State) Proven(service *Service, replica *Jail) bool {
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

	return node.Heard-replica.Observed.ReadySince >= service.ProofTime(node)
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
